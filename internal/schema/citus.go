package schema

import (
	"context"
	"fmt"

	"github.com/rebasejobs/rebase/internal/pg"
)

// Citus does not count writes to local tables when it decides on a two-phase commit. Without the trigger of
// docs/scaling.md, a transaction can commit its rows on a node and lose its job on the coordinator. Package cluster
// needs no trigger, because it writes to its anchors.

const unanchoredSQL = `
select exists (select from pg_extension e where e.extname = 'citus')
  and not exists (select from pg_namespace n join pg_class c on c.relnamespace = n.oid where n.nspname = 'rebase_cluster' and c.relname = 'anchors')
  and not exists (select from pg_trigger t where t.tgrelid = 'rebase.jobs'::regclass and t.tgname = 'two_phase' and t.tgenabled in ('O', 'A'))`

// CitusWarning returns a warning if the database has Citus and neither that trigger nor anchors. Otherwise it returns
// "".
func CitusWarning(ctx context.Context, pool pg.Pool) (string, error) {
	var unanchored bool
	if err := pool.Read(ctx, pg.Statement{SQL: unanchoredSQL, Rows: pg.Scan(&unanchored)}); err != nil || !unanchored {
		return "", err
	}
	return "Citus is installed, and " + pool.Schema.Name() + ".jobs has no trigger two_phase: a transaction that writes to a distributed table " +
		`can commit without its job. See "One queue on Citus" in docs/scaling.md`, nil
}

// leftoversSQL returns the statements that drop the objects that Citus may have copied from migrations 1 to 10.
// Released binaries ran those on the coordinator with propagation on.
const leftoversSQL = `
select coalesce(pg_catalog.string_agg(s.sql, '' order by s.step), '')
from (
  select 1, pg_catalog.format('drop function %s;', p.oid::regprocedure)
  from pg_catalog.pg_proc p
  where p.pronamespace = pg_catalog.to_regnamespace('rebase') and p.proname in ('wake', 'checked', 'enqueue', 'enqueue_many', 'cancel',
    'fold_counters', 'publish', 'replace', 'debounce', 'enqueue_for', 'drop_replacements')
  union all
  select 2, 'drop domain rebase.run_time;'
  where pg_catalog.to_regtype('rebase.run_time') is not null) s (step, sql)`

// dropLeftovers prepares a database without rebase.jobs for the first migration. It fails if another object depends on
// a leftover.
func dropLeftovers(ctx context.Context, tx pg.Tx) error {
	var sql string
	err := tx.QueryRow(ctx, leftoversSQL).Scan(&sql)
	if err == nil && sql != "" {
		_, err = tx.Raw.Exec(ctx, sql) // the server has written the real name of the schema
	}
	if err != nil {
		return fmt.Errorf("drop the functions that Citus has copied to this node: %w", err)
	}
	return nil
}
