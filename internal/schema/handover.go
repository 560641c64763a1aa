package schema

// PostgreSQL gives a new object to the role that creates it, and the queue's functions could then not use it. So each
// migration up to 26 hands its new objects over, in its own transaction. Usually one role owns the whole queue. But
// administrators give tables to other roles, so the functions and the tables can have different owners.
//
// This file has to guess these owners, so do not give it new callers. Later migrations follow the rule in
// schema/README.md.

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// functionOwnerSQL is the owner of rebase.wake, which the first migration creates and no other replaces. But an
// administrator may have given the tables and only the functions with "security definer" to another role. So a role that
// owns both rebase.jobs and rebase.enqueue comes first. So does a member of the table's owner that owns rebase.enqueue,
// unless it may have got the function by migrating. The result is null if neither role has access to the queue,
// because a function with "security definer" would fail as that role.
const functionOwnerSQL = `(
    select p.proowner from pg_proc p
    join pg_class j on j.oid = to_regclass('rebase.jobs')
    left join pg_proc wake on wake.oid = to_regproc('rebase.wake')
    where (p.oid = wake.oid or p.oid = to_regproc('rebase.enqueue') and (p.proowner = j.relowner
      or pg_has_role(p.proowner, j.relowner, 'usage') and not pg_has_role(p.proowner, wake.proowner, 'usage')))
    and has_schema_privilege(p.proowner, p.pronamespace, 'usage') and has_table_privilege(p.proowner, j.oid, 'update')
    order by p.oid = wake.oid limit 1)`

// tableOwnerSQL is the owner of the first migration's tables, or null if they have several. The owner of rebase.jobs
// alone proves nothing, because replication tools advise giving that table to a group.
const tableOwnerSQL = `(
    select min(c.relowner) from pg_class c
    where c.relnamespace = to_regnamespace('rebase') and c.relname in ('jobs', 'claims', 'workers', 'counters', 'paused')
    having min(c.relowner) = max(c.relowner))`

// handOverSQL gives the objects %s to these owners. It takes an object only from a superuser or from a member of the
// new owner, who lose no privilege. A name without a dot is a schema.
const handOverSQL = `do $$
declare
  function_owner constant regrole := ` + functionOwnerSQL + `;
  table_owner constant regrole := coalesce(` + tableOwnerSQL + `, function_owner);
  stray record;
begin
  for stray in
    select o.kind, n.name, o.holder, o.heir
    from unnest(array[%s]::text[]) n (name)
    cross join lateral (
      select 'schema', s.nspowner, table_owner from pg_namespace s where s.nspname = n.name
      union all
      select 'table', c.relowner, table_owner from pg_class c where c.oid = to_regclass(n.name) and n.name like '%%.%%'
      union all
      select 'function', p.proowner, function_owner from pg_proc p where p.oid = to_regproc(n.name) and n.name like '%%.%%'
    ) o (kind, holder, heir)
    where pg_has_role(o.holder, o.heir, 'usage') and pg_has_role(o.holder, 'usage')
  loop
    begin
      if stray.holder <> stray.heir then
        execute format('alter %%s %%s owner to %%s', stray.kind, stray.name, stray.heir);
      end if;
    exception when insufficient_privilege then -- the migrating role may not become the owner, or the owner may not create objects
      execute format('grant all on %%s %%s to %%s', stray.kind, stray.name, stray.heir);
    end;
    if stray.kind = 'table' and not has_table_privilege(function_owner, to_regclass(stray.name), 'insert') then
      execute format('grant select, insert, update, delete on %%s to %%s', stray.name, function_owner);
    end if;
  end loop;
end $$;
`

// HandOverSQL returns the statement that gives new functions to the owner of the queue's functions, and new tables and
// schemas to the owner of its tables. It has no effect in a database without a queue.
func HandOverSQL(objects ...string) string {
	if len(objects) == 0 {
		return ""
	}
	var lines []string
	for line := range slices.Chunk(objects, 4) {
		lines = append(lines, "'"+strings.Join(line, "', '")+"'")
	}
	return fmt.Sprintf(handOverSQL, strings.Join(lines, ",\n      "))
}

var creation = regexp.MustCompile(`(?m)^create (?:or replace )?(?:table|function) (rebase\.\w+)`)

// Created returns the tables and functions that a script creates or replaces.
func Created(script string) (objects []string) {
	for _, match := range creation.FindAllStringSubmatch(script, -1) {
		objects = append(objects, match[1])
	}
	return objects
}

// lastHandingOver is the last migration that hands objects over, and the only one whose file has the statement.
const lastHandingOver = 26

// handOver returns the statement that the file of an older migration lacks.
func (m migration) handOver() string {
	if m.version >= lastHandingOver {
		return ""
	}
	return HandOverSQL(Created(m.sql)...)
}

// strayTableSQL reports whether migration 26 may take the table %s from its owner.
const strayTableSQL = `exists (
    select from pg_class c, coalesce(` + tableOwnerSQL + `, ` + functionOwnerSQL + `) o (heir)
    where c.oid = 'rebase.%s'::regclass and c.relowner <> o.heir and pg_has_role(c.relowner, o.heir, 'usage') and pg_has_role(c.relowner, 'usage')
    and exists (select from pg_proc p where p.pronamespace = c.relnamespace and p.proowner = c.relowner))`

// handOverLocks returns the locks for the handover of existing tables. Most databases need none of them.
func handOverLocks(tables ...string) (locks []Lock) {
	for _, table := range tables {
		locks = append(locks, Lock{Table: table, Mode: StopsReaders, If: fmt.Sprintf(strayTableSQL, table)})
	}
	return locks
}
