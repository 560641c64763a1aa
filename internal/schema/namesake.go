package schema

// A schema with the name of a role comes first in that role's default search_path, so its tables hide those of the
// application. Such a queue is refused only if it is new, and would hide a table that the role can use. Otherwise it is
// a Problem.

import (
	"context"
	"fmt"
	"strings"

	"github.com/rebasejobs/rebase/internal/pg"
)

// laterSchemasSQL selects the schemas s.oid that follow "$user" in the search_path of the role that has the queue's
// name. It also selects that path. reset_val includes the parameters of the connection, and ignores the SET of a
// migration.
const laterSchemasSQL = `
select s.oid, p.path
from (
  select coalesce((
    select substring(o.setting from '^search_path=(.*)')
    from pg_db_role_setting r, unnest(r.setconfig) o (setting)
    where r.setrole = to_regrole('rebase') and session_user <> 'rebase' and o.setting like 'search_path=%'
    and r.setdatabase in (0, ` + DatabaseID + `)
    order by r.setdatabase desc
    limit 1), (select g.reset_val from pg_settings g where g.name = 'search_path'))
) p (path)
cross join string_to_table(substring(p.path from '"\$user"\s*,(.*)'), ',') n (name)
join pg_namespace s on s.nspname = trim(n.name, ' "') and s.nspname <> 'rebase'`

// namesakeSQL reports whether a role has the queue's name. Only then are the catalogs of settings read, which an
// administrator can hide.
const namesakeSQL = `select to_regrole('rebase') is not null`

// hiddenSQL returns a table or a view of the application that the role can use and one of the objects would hide, or "".
func hiddenSQL(objects []string) string {
	return `
select coalesce(min(format('%s.%I', c.relnamespace::regnamespace, c.relname)), '')
from (` + laterSchemasSQL + `) l
join pg_class c on c.relnamespace = l.oid and c.relkind in ('r', 'p', 'v', 'm', 'f')
where 'rebase.' || c.relname = any('{` + strings.Join(objects, ",") + `}')
and has_schema_privilege(to_regrole('rebase'), l.oid, 'usage')
and (has_any_column_privilege(to_regrole('rebase'), c.oid, 'select, insert, update') or has_table_privilege(to_regrole('rebase'), c.oid, 'delete, truncate'))`
}

// queueTables returns the tables of all migrations.
func queueTables() (tables []string) {
	for _, m := range allMigrations() {
		for _, match := range creation.FindAllStringSubmatch(m.sql, -1) {
			if strings.HasPrefix(match[0], "create table") {
				tables = append(tables, match[1])
			}
		}
	}
	return tables
}

const hidingReason = "a role has the same name, so the schema would hide %s from that role; choose another name"

// checkHidingSQL is CheckHiding for a script.
func checkHidingSQL() string {
	return `do $$
declare found_object text;
begin
  if (` + namesakeSQL + `) then
    found_object := (` + hiddenSQL(queueTables()) + `);
  end if;
  if found_object <> '' then
    raise 'the schema rebase: ` + fmt.Sprintf(hidingReason, "%") + `', found_object;
  end if;
end $$;
`
}

// CheckHiding returns an *Error if one of the new tables would hide a table or a view of the application.
func CheckHiding(ctx context.Context, tx pg.Tx, tables []string) error {
	var hidden string
	err := tx.Savepoint(ctx, func(tx pg.Tx) error {
		var namesake bool
		if err := tx.QueryRow(ctx, namesakeSQL).Scan(&namesake); err != nil || !namesake {
			return err
		}
		return tx.QueryRow(ctx, hiddenSQL(tables)).Scan(&hidden)
	})
	if hidden != "" {
		return NameError(tx.Schema.Name(), fmt.Sprintf(hidingReason, hidden))
	}
	if pg.IsForbidden(err) {
		return nil
	}
	return err
}

// firstInPathSQL selects a Problem. Its repair keeps "$user", because the application may already have tables in the
// queue's schema.
const firstInPathSQL = `
select format('the role %I searches the schema rebase first, so the queue''s tables hide those of %s, and its new tables go into that schema',
    'rebase', min(l.oid::regnamespace::text)),
  format('ALTER ROLE %I IN DATABASE %I SET search_path = %s;', 'rebase', current_database(),
    regexp_replace(l.path, '("\$user")\s*,\s*(.*)', '\2, \1'))
from (` + laterSchemasSQL + `) l
where to_regrole('rebase') is not null and to_regnamespace('rebase') is not null
group by l.path`

// pathProblems returns a Problem if the schema has the name of a role, and precedes another schema for that role. It
// ignores errors, because it only warns.
func pathProblems(ctx context.Context, pool pg.Pool) (problems []Problem) {
	var p Problem
	_ = pool.Read(ctx, pg.Statement{SQL: firstInPathSQL, Rows: pg.Each(func() { problems = append(problems, p) }, &p.Text, &p.Repair)})
	return problems
}
