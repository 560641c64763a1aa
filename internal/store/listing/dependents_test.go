package listing_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/listing"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestThePreviewOfACancellationReadsOnlyTheChildrenOfStart(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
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
					insert into rebase.jobs (task, detailed) select 'child', true from generate_series(1, 5000) returning id)
				insert into rebase.details (id, parent, started) select id, $1, nullif(id = $1::bigint + 7, false) from made`, parent)
			r.Exec(prepare)

			pool, _ := bridge.Queue(r.Q)
			tx := pool.Join(r.Begin(pgx.TxOptions{}))
			read := func() (n int) {
				require.NoError(t, tx.QueryRow(t.Context(), `select seq_tup_read + idx_tup_fetch from pg_stat_xact_user_tables
					where relid = 'rebase.details'::regclass`).Scan(&n))
				return n
			}
			ctx := pool.ReadWith(t.Context(), func(ctx context.Context, list ...pg.Statement) error { return tx.Batch(ctx, list...) })
			before := read()
			effects, err := listing.EffectsOf(ctx, pool, listing.Cancel, []int64{parent})
			require.NoError(t, err)
			require.Equal(t, []int64{parent + 7}, effects.Children)
			require.Less(t, read()-before, 50)
		})
	}
}
