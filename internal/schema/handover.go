package schema

// The objects of a queue have one owner, that of rebase.jobs. PostgreSQL gives a new object to the role that creates
// it, and the owner's functions could then not use it. So each migration hands its new objects over to the owner, in
// its own transaction.

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// handOverSQL gives the objects %[2]s to the owner of the table %[1]s. It takes them only from a superuser or a member
// of that owner, who lose no privilege. A name without a dot is a schema.
const handOverSQL = `do $$
declare
  queue_owner constant regrole := (select c.relowner from pg_class c where c.oid = to_regclass('%[1]s'));
  stray text;
begin
  for stray in
    select o.kind || n.name
    from unnest(array[%[2]s]::text[]) n (name)
    cross join lateral (
      select 'schema ', s.nspowner from pg_namespace s where s.nspname = n.name
      union all
      select 'table ', c.relowner from pg_class c where c.oid = to_regclass(n.name) and n.name like '%%.%%'
      union all
      select 'function ', p.proowner from pg_proc p where p.oid = to_regproc(n.name) and n.name like '%%.%%'
    ) o (kind, holder)
    where o.holder <> queue_owner and pg_has_role(o.holder, queue_owner, 'usage') and pg_has_role(o.holder, 'usage')
  loop
    begin
      execute format('alter %%s owner to %%s', stray, queue_owner);
    exception when insufficient_privilege then -- the migrating role may not become the owner, or the owner may not create objects
      execute format('grant all on %%s to %%s', stray, queue_owner);
    end;
  end loop;
end $$;
`

// HandOverSQL returns the statement that gives schemas, tables and functions to the owner of a table. It has no effect
// without that table.
func HandOverSQL(table string, objects ...string) string {
	if len(objects) == 0 {
		return ""
	}
	var lines []string
	for line := range slices.Chunk(objects, 4) {
		lines = append(lines, "'"+strings.Join(line, "', '")+"'")
	}
	return fmt.Sprintf(handOverSQL, table, strings.Join(lines, ",\n      "))
}

var creation = regexp.MustCompile(`(?m)^create (?:or replace )?(?:table|function) (rebase\.\w+)`)

// Created returns the tables and functions that a script creates or replaces.
func Created(script string) (objects []string) {
	for _, match := range creation.FindAllStringSubmatch(script, -1) {
		objects = append(objects, match[1])
	}
	return objects
}

// firstHandingOver is the first migration whose file has the statement of HandOverSQL.
const firstHandingOver = 26

// handOver returns the statement that the file of an older migration lacks.
func (m migration) handOver() string {
	if m.version >= firstHandingOver {
		return ""
	}
	return HandOverSQL("rebase.jobs", Created(m.sql)...)
}

// handOverLocks returns the locks for the handover of existing tables. Most databases need none of them.
func handOverLocks(tables ...string) (locks []Lock) {
	for _, table := range tables {
		locks = append(locks, Lock{Table: table, Mode: StopsReaders, If: `(select c.relowner <> j.relowner and pg_has_role(c.relowner, 'usage')
    from pg_class c, pg_class j where c.oid = 'rebase.` + table + `'::regclass and j.oid = 'rebase.jobs'::regclass)`})
	}
	return locks
}
