package schema_test

import (
	"io/fs"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/migrations"
)

// The lock on rebase.steps blocks signals and the enqueues that send one, so it must not last longer in a large queue.
func TestMigration32ChecksStoppedAndVersionedJobsWithoutReadingAStep(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.Empty(t))
	r.MigrateTo(31)
	const plain, versioned, stopped, advanced = 1, 2, 3, 4
	r.Exec(`insert into rebase.steps (job, kind, name) select generate_series(1, 4), 'wait', 'first'`)
	r.Exec(`insert into rebase.steps (job, kind, name, value) select unnest($1::bigint[]), 'code', '', '1'`, []int{versioned, advanced})
	r.Exec(`insert into rebase.details (id, stopped_at) values ($1, now())`, stopped)

	migration, err := fs.ReadFile(migrations.FS, "0032_safe_defaults.sql")
	require.NoError(t, err)
	require.NoError(t, pgx.BeginFunc(t.Context(), r.Pool, func(tx pgx.Tx) error {
		scans := func() (n int) {
			const sql = `select sum(pg_stat_get_xact_numscans(t)) from unnest('{rebase.steps, rebase.steps_pkey}'::regclass[]) t`
			require.NoError(t, tx.QueryRow(t.Context(), sql).Scan(&n))
			return n
		}
		before := scans()
		_, err := tx.Exec(t.Context(), string(migration))
		require.NoError(t, err)
		require.Equal(t, before, scans())
		return nil
	}))

	r.Exec(`insert into rebase.steps (job, kind, name) values ($1, 'wait', 'second')`, advanced)
	for job, want := range map[int]bool{plain: false, versioned: true, stopped: true, advanced: false} {
		require.Equal(t, want, harness.Ask[bool](r, `select rebase.is_checked($1)`, job), job)
	}
}
