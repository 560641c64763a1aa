package schema

import (
	"context"
	"fmt"

	"github.com/rebasejobs/rebase/internal/pg"
)

// A queue needs a schema of its own. A table "jobs" or "steps" of the application would count as the marker of a
// migration.

// foreignSQL returns a table, a function or a type in a schema that has neither the first migration of a queue nor that
// of webhooks. Migration tools create their tables of versions before they run a file, so those do not count. It also
// tries a setting, which the server rejects if an extension has reserved the prefix.
const foreignSQL = `
select coalesce(min(pg_describe_object(d.classid, d.objid, 0)), ''), set_config('rebase.notify', '', true)
from pg_depend d
left join pg_class c on d.classid = 'pg_class'::regclass and c.oid = d.objid
where d.refclassid = 'pg_namespace'::regclass and d.refobjid = to_regnamespace('rebase') and d.classid <> 'pg_default_acl'::regclass
and coalesce(c.relname, '') !~ '^(goose_|schema_migrations|schema_version|flyway_schema_history|atlas_schema_revisions|databasechangelog)'
and to_regtype('rebase.run_time') is null and coalesce(to_regclass('rebase.webhook_migrations'), to_regclass('rebase.webhook_endpoints')) is null`

// checkOwnSQL is checkOwn for a script.
const checkOwnSQL = `do $$
declare found_object constant text := (select f.object from (` + foreignSQL + `) f (object));
begin
  if found_object <> '' then
    raise 'the schema rebase contains %, and a queue needs a new or an empty one', found_object;
  end if;
end $$;
`

// checkOwn returns an *Error if a chosen schema has other objects.
func checkOwn(ctx context.Context, tx pg.Tx) error {
	if tx.Schema.IsDefault() {
		return nil
	}
	var object string
	if err := tx.QueryRow(ctx, foreignSQL).Scan(&object, nil); err != nil || object == "" {
		return err
	}
	return NameError(tx.Schema.Name(), "the schema contains "+object+", and a queue needs a new or an empty one")
}

// NameError returns the error for a name that a queue's schema cannot have.
func NameError(name, reason string) *Error {
	return &Error{Supports: NewestVersion(), Reason: fmt.Sprintf("Options.Schema %.100q: %s", name, reason)}
}
