package compat

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A deploy changes a task from Handle to HandleBatch, and is rolled back. The previous release runs it job by job.
func TestAReleasedWorkerSharesATaskWithAWorkerThatRunsItInBatches(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const task rebase.Task[int] = "a"
	last := build(t, previous, "worker")
	r := harness.NewRig(t)
	enqueue(t, r.Q, "a", 5, 600_000) // they take all slots of the released worker
	kill := start(t, last, r.Pool, "a", "LEASE=default")
	until(t, r.Pool, "bool_and(status = 'running')")
	r.Exec("update rebase.jobs set payload = '0'")

	var batched atomic.Int64
	var stuck atomic.Bool
	w := r.Worker(&rebase.WorkerOptions{ShutdownTimeout: harness.Patience})
	task.HandleBatch(w, func(ctx context.Context, b rebase.Batch[int]) error {
		if stuck.Load() {
			<-ctx.Done()
			return nil
		}
		batched.Add(int64(len(b)))
		return pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error { return b.CompleteTx(ctx, tx) })
	}, nil)
	running := r.Start(w)
	enqueue(t, r.Q, "a", 300, 0)
	until(t, r.Pool, "count(*) filter (where status = 'succeeded') = 300")
	kill()
	r.Expire()
	r.Reap()
	until(t, r.Pool, "bool_and(status = 'succeeded')")
	require.EqualValues(t, 305, batched.Load(), "with the jobs of the killed worker")

	stuck.Store(true)
	enqueue(t, r.Q, "a", 600, 0)
	until(t, r.Pool, "count(*) filter (where status = 'running') = 500")
	start(t, last, r.Pool, "a", "LEASE=default")
	until(t, r.Pool, "count(*) filter (where status = 'succeeded') = 405")
	require.NoError(t, r.StopNow(w, running))
	until(t, r.Pool, "bool_and(status = 'succeeded' and attempts = 1)")
}
