package schema

import (
	"context"
	"fmt"

	"github.com/rebasejobs/rebase/internal/pg"
)

// Citus does not count writes to local tables when it decides on a two-phase commit. Without the trigger of
// docs/scaling.md, a transaction can commit its rows on a node and lose its job on the coordinator. Package cluster
// needs no trigger, because it writes to its anchors.

// anchoredSQL reads the catalog, because to_regclass needs a privilege on the schema of the anchors.
const anchoredSQL = `
select exists (
    select
    from pg_catalog.pg_trigger t
    where t.tgrelid operator(pg_catalog.=) pg_catalog.to_regclass('rebase.jobs')
    and t.tgname operator(pg_catalog.=) 'two_phase' and t.tgenabled operator(pg_catalog.=) any('{O,A}'::pg_catalog."char"[])),
  exists (
    select
    from pg_catalog.pg_namespace n
    join pg_catalog.pg_class c on c.relnamespace operator(pg_catalog.=) n.oid
    where n.nspname operator(pg_catalog.=) 'rebase_cluster' and c.relname operator(pg_catalog.=) 'anchors')`

// distributedSQL leaves out reference tables and local tables, such as the trigger's own. Among the tables without a
// distribution column, only those with a single shard have a colocation group and are not replicated.
const distributedSQL = `
select exists (
  select
  from pg_catalog.pg_dist_partition t
  where t.partmethod operator(pg_catalog.<>) 'n'
  or t.repmodel operator(pg_catalog.<>) 't' and t.colocationid operator(pg_catalog.<>) 0)`

// checkCitus returns an *Error if a table is distributed, and the queue has neither that trigger nor anchors.
func checkCitus(ctx context.Context, db pg.Querier, version int) error {
	var trigger, anchors, distributed bool
	s := db.Translates()
	err := db.QueryRow(ctx, anchoredSQL).Scan(&trigger, &anchors)
	ofCluster := anchors && s.IsDefault() // a cluster works only in the default schema
	if err != nil || trigger || ofCluster {
		return err
	}
	if err := db.QueryRow(ctx, distributedSQL).Scan(&distributed); err != nil || !distributed {
		return err
	}
	return newError(version, "Citus has a distributed table, and "+s.Name()+".jobs has no trigger two_phase, so a transaction could commit "+
		`without its job: create the trigger of "One queue on Citus" in docs/scaling.md`)
}

// leftoversSQL returns the statements that drop the objects that Citus may have copied to a node, if the coordinator has
// got migrations 1 to 10 with propagation on.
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
