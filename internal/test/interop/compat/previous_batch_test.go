package compat

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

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

// Guarantee 14 during a deploy. Only today's worker saves tokens for a full batch, and the other must not refill its bucket.
func TestBothReleasesKeepTheRateOfATaskWithBatchesTogether(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	start(t, build(t, previous, "batches"), r.Pool, "a")
	w := r.Worker(nil)
	rebase.Task[int]("a").HandleBatch(w, func(context.Context, rebase.Batch[int]) error { return nil },
		&rebase.BatchOptions{Size: 50, ByLane: true, Rate: rebase.Rate{Jobs: 200}})
	r.Start(w)
	r.Until(func() bool { return len(r.Stats().Workers) == 2 }, "both workers run")
	enqueue(t, r.Q, "a", 800, 0)
	until(t, r.Pool, "bool_and(status = 'succeeded')")
	require.LessOrEqual(t, r.Surplus(200), 20+50.1)
}

// Guarantee 23 after a rollback.
func TestAReleasedWorkerRunsAJobAloneWhoseLastAttemptHasFailedInABatch(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(&rebase.WorkerOptions{Backoff: harness.At(time.Hour)})
	rebase.Task[int]("a").HandleBatch(w, func(_ context.Context, b rebase.Batch[int]) error {
		if slices.Contains(harness.Payloads(b), -1) {
			return harness.ErrBoom
		}
		return nil
	}, nil)
	running := r.Start(w)
	for _, payloads := range [][]string{{"0", "0", "0"}, {"0", "-1", "0"}} { // the first three let the retries grow
		r.Exec(`insert into rebase.jobs (task, payload, attempts) select 'a', unnest($1::text[])::jsonb, 2`, payloads)
		r.Q.Wake()
		until(t, r.Pool, "bool_and(status = 'succeeded' or setbacks = 1)")
	}
	require.NoError(t, running.Stop())
	require.Equal(t, 3, r.Count(`setbacks = 1`))

	r.Exec(`update rebase.jobs set run_at = now() where status = 'pending'`)
	start(t, build(t, previous, "batches"), r.Pool, "a")
	until(t, r.Pool, "bool_and(finished_at is not null)")
	require.Equal(t, 5, r.Count(`status = 'succeeded'`))
	require.Equal(t, 1, r.Count(`dead and payload = '-1' and runs = 2`))
}
