package schema_test

import (
	"io/fs"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/migrations"
)

// The locks of migrations on rebase.jobs. A lock that conflicts with writes stops the queue, even while the migration only waits for it.

// lastUnchecked is the newest migration that was released before these rules.
const lastUnchecked = 10

// stopsJobsSQL selects the locks on rebase.jobs that conflict with an enqueue.
const stopsJobsSQL = `select mode from pg_locks
where database = (select oid from pg_database where datname = current_database()) and relation = 'rebase.jobs'::regclass
  and mode in ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')`

// eachCheckedMigration calls apply with the migrations after lastUnchecked, in their order.
func eachCheckedMigration(t *testing.T, apply func(version int, sql string)) {
	names, err := fs.Glob(migrations.FS, "*.sql")
	require.NoError(t, err)
	for i, name := range names[lastUnchecked:] {
		sql, err := fs.ReadFile(migrations.FS, name)
		require.NoError(t, err)
		apply(lastUnchecked+1+i, string(sql))
	}
}

func TestAMigrationThatWaitsForAVacuumStopsNoJobs(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.Empty(t))
	r.MigrateTo(lastUnchecked)
	migrator := r.Another(nil).Pool
	eachCheckedMigration(t, func(version int, sql string) {
		vacuum := r.Begin(pgx.TxOptions{})
		_, err := vacuum.Exec(t.Context(), `lock table rebase.jobs in share update exclusive mode`)
		require.NoError(t, err)
		done := make(chan error, 1)
		go func() { done <- schema.ApplyMigration(t.Context(), migrator, version, sql) }()
		r.Until(func() bool {
			return len(done) > 0 || harness.Ask[bool](r, `select exists (select from pg_stat_activity where datname = current_database() and wait_event = 'relation')`)
		}, "the migration ends or waits")
		require.Empty(t, harness.List[string](r, stopsJobsSQL), "migration %d", version)
		require.NoError(t, vacuum.Rollback(t.Context()))
		require.NoError(t, harness.Await(t, done))
	})
}

// The length of a stop must not depend on the number of jobs, if the indexes were built as documented.
func TestAMigrationThatStopsJobsReadsNoLargeTable(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.Empty(t))
	r.MigrateTo(lastUnchecked)
	r.Exec(documentedIndex)
	const scansSQL = `select sum(seq_scan + coalesce(idx_scan, 0))::bigint from pg_stat_xact_user_tables where relname in ('jobs', 'details')`
	eachCheckedMigration(t, func(version int, sql string) {
		tx := r.Begin(pgx.TxOptions{})
		var before, after int64
		require.NoError(t, tx.QueryRow(t.Context(), scansSQL).Scan(&before))
		_, err := tx.Conn().PgConn().Exec(t.Context(), sql).ReadAll()
		require.NoError(t, err)
		require.NoError(t, tx.QueryRow(t.Context(), scansSQL).Scan(&after))
		if after > before {
			require.Empty(t, harness.List[string](r, stopsJobsSQL), "migration %d", version)
		}
		require.NoError(t, tx.Commit(t.Context()))
	})
}
