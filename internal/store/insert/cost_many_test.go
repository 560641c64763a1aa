package insert_test

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The batch fills a table that is almost empty by its statistics. Each key appears twice, so half of the items are replacements.
func TestEnqueueManyWithReplaceReadsAsManyPagesForEachItemOfALargerBatch(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	pagesPerItem := func(items int) int {
		r := harness.NewRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.MaxConns = 1 }))
		pages := func() int {
			r.Exec(`select pg_stat_force_next_flush()`)
			return harness.Ask[int](r, `select sum(pg_stat_get_blocks_fetched(oid))::int from pg_class where relnamespace = 'rebase'::regnamespace`)
		}
		r.StopAutovacuum()
		r.Exec(`select rebase.enqueue('other') from generate_series(1, 10)`)
		r.Exec(`vacuum analyze rebase.jobs`)
		before := pages()
		r.Exec(`select rebase.enqueue_many(jsonb_agg(jsonb_build_object('task', 't', 'idempotency_key', (i / 2)::text, 'replace', true)))
			from generate_series(0, $1::int - 1) i`, items)
		require.Equal(t, 10+items/2, r.Count(`true`))
		return (pages() - before) / items
	}
	small, large := pagesPerItem(500), pagesPerItem(4000)
	t.Logf("pages for each item: %d of 500, %d of 4,000", small, large)
	require.LessOrEqual(t, large, small*3/2)
}
