package cluster_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// Guarantee 7. The local commit of the first call fails, so its rows on the other node must not remain.
func testBatch(t *testing.T, url string) {
	const note rebase.Task[string] = "note"
	c := newCitus(t, url, 2)
	in, r, here, there := c.migrated(), c.rigs[0], c.customerOn(1), c.customerOn(2)
	r.Exec(`create table conflicts (n bigint)`)
	_, err := c.untilOn(in, here, "group-1").Queue.EnqueueMany(t.Context(), slices.Repeat([]rebase.Item{note.Item("kept", nil)}, 30))
	require.NoError(t, err)
	var calls atomic.Int32
	start(t, in, func(node *cluster.Node, w *rebase.Worker) {
		note.HandleBatch(w, func(ctx context.Context, b rebase.Batch[string]) error {
			if calls.Add(1) == 1 {
				return doomed(ctx, node, there, "doomed", func(tx pgx.Tx) error { return b.CompleteTx(ctx, tx) })
			}
			return pgx.BeginFunc(ctx, node.Pool, func(tx pgx.Tx) error {
				const insert = `insert into orders select $1, unnest($2::text[])`
				return errors.Join(second(tx.Exec(ctx, insert, there, harness.Payloads(b))), b.CompleteTx(ctx, tx))
			})
		}, &rebase.BatchOptions{Backoff: harness.At(time.Millisecond)})
	})
	r.Until(func() bool { return r.Count(`status <> 'succeeded'`) == 0 }, "all jobs have succeeded")
	require.Equal(t, 30, r.Count(`attempts = 2 and history::text like '%40001%'`))
	require.Equal(t, slices.Repeat([]string{"kept"}, 30), harness.List[string](c.home, `select note from orders`))
}
