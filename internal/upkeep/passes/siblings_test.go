package passes_test

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Each deleted child nudges its parent. If that has ended, the pass searches for its children of Start.
func TestAPassAfterTheDeletionOfChildrenReadsNoOtherSibling(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const children, deleted = 30_000, 20
	for name, prepare := range map[string]string{
		"with the statistics of empty tables": `select`,
		"with fresh statistics":               `analyze rebase.jobs, rebase.details`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			r.StopAutovacuum()
			r.Exec(`analyze rebase.jobs, rebase.details`)
			parent := r.Enqueue("parent", nil)
			r.Exec(`with made as (
					insert into rebase.jobs (task, detailed) select 'child', true from generate_series(1, $2) returning id)
				insert into rebase.details (id, parent) select id, $1 from made`, parent, children)
			require.NoError(t, r.Q.Cancel(t.Context(), parent, ""))
			r.PassAll()
			r.Exec(prepare)
			r.Exec(`delete from rebase.jobs where id between $1::bigint + 1 and $1 + $2`, parent, deleted)

			tx := r.Begin(pgx.TxOptions{})
			read := func() (n int) {
				require.NoError(t, tx.QueryRow(t.Context(), `select seq_tup_read + idx_tup_fetch from pg_stat_xact_user_tables
					where relid = 'rebase.details'::regclass`).Scan(&n))
				return n
			}
			before := read()
			var taken int
			require.NoError(t, tx.QueryRow(t.Context(), `select taken from rebase.pass(1000, '{}', 0, true)`).Scan(&taken))
			require.Equal(t, 2*deleted, taken)
			t.Log("rows", read()-before)
			require.Less(t, read()-before, 10*deleted)
		})
	}
}
