package schema

// A function with "security definer" has the privileges of its owner, and so do the functions that it calls. If a
// migration has left an object with another role, such a function fails, whatever the grants of its caller are. This
// file finds these functions.
//
// An administrator who transfers these functions must give all of them to the same role. Only that role, a member of it
// or a superuser can then apply a migration that replaces one of them.

import (
	"context"

	"github.com/rebasejobs/rebase/internal/pg"
)

// brokenSQL selects a Problem for each privilege that a role lacks in one of our functions $1. It reads the definitions
// only of those functions whose owner lacks a privilege on some object, so it usually reads none. A name in quotes is a
// setting, and an update or a delete also reads.
const brokenSQL = `
with recursive object (id, name, kind, holder) as (
  select p.oid, p.proname, 'FUNCTION', p.proowner
  from pg_proc p join pg_namespace n on n.oid = p.pronamespace
  where n.nspname = 'rebase' and p.proname = any($1::text[])
  union all
  select c.oid, c.relname, 'TABLE', c.relowner
  from pg_class c join pg_namespace n on n.oid = c.relnamespace
  where n.nspname = 'rebase' and c.relkind = 'r'
), need (role, caller, privilege, id, kind) as (
  select p.proowner, p.proname, 'EXECUTE', p.oid, o.kind
  from object o join pg_proc p on p.oid = o.id and o.kind = 'FUNCTION'
  where p.prosecdef and exists (select from object x where not pg_has_role(p.proowner, x.holder, 'usage'))
  union
  select n.role, n.caller, upper(w.privilege) collate "default", o.id, o.kind
  from need n
  join pg_proc p on p.oid = n.id and n.kind = 'FUNCTION' and (not p.prosecdef or p.proname = n.caller)
  cross join regexp_matches(regexp_replace(pg_get_functiondef(p.oid), '--.*', '', 'gn'),
    '(?:(insert) into |(update) |(delete) from |[^''])' || 'rebase' || '\.(\w+)', 'gi') m
  join object o on o.name = m[4]
  cross join unnest(case when o.kind = 'FUNCTION' then '{execute}' else array[coalesce(m[1], 'select'), m[2], m[3]] end) w (privilege)
  where w.privilege is not null
)
select format('rebase.%s runs as the role %s, which lacks %s on rebase.%s, an object of %s',
    min(n.caller), n.role::regrole, n.privilege, o.name, o.holder::regrole),
  format('GRANT %s ON %s rebase.%I TO %s;', n.privilege, o.kind, o.name, n.role::regrole)
from need n
join object o on o.id = n.id and o.kind = n.kind
where not case
  when o.kind = 'FUNCTION' then has_function_privilege(n.role, o.id, 'execute')
  when n.privilege = 'DELETE' then has_table_privilege(n.role, o.id, 'delete')
  else has_any_column_privilege(n.role, o.id, n.privilege) end
group by n.role, n.privilege, o.kind, o.name, o.holder
order by o.name, n.privilege, n.role`

// lockedOutSQL selects a Problem for each role that runs one of our functions $1, and cannot use the schema.
const lockedOutSQL = `
select format('rebase.%s runs as the role %s, which lacks USAGE on the schema rebase', min(p.proname), p.proowner::regrole),
  format('GRANT USAGE ON SCHEMA rebase TO %s;', p.proowner::regrole)
from pg_proc p
join pg_namespace n on n.oid = p.pronamespace
where n.nspname = 'rebase' and p.proname = any($1::text[]) and p.prosecdef and not has_schema_privilege(p.proowner, n.oid, 'usage')
group by p.proowner
order by p.proowner`

// brokenFunctions returns the privileges that the queue's own functions lack.
func brokenFunctions(ctx context.Context, pool pg.Pool, functions []string) (problems []Problem, err error) {
	p := Problem{StopsJobs: true}
	collect := pg.Each(func() { problems = append(problems, p) }, &p.Text, &p.Repair)
	err = pool.Read(ctx,
		pg.Statement{SQL: lockedOutSQL, Args: []any{functions}, Rows: collect},
		pg.Statement{SQL: brokenSQL, Args: []any{functions}, Rows: collect})
	return problems, err
}
