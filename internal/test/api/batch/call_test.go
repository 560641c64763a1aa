package batch_test

// The answers, the contexts and the middleware of a call.

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

func TestEachJobHasItsOwnAnswer(t *testing.T) {
	t.Parallel()
	f := setUp(t, 10)
	f.runOnce(f.worker(nil, &rebase.BatchOptions{Backoff: harness.At(time.Hour)}, func(_ context.Context, b batch) error {
		b[0].Err = harness.ErrBoom
		b[1].Err = rebase.Permanent(harness.ErrBoom)
		b[2].Err = rebase.Snooze(time.Hour)
		b[3].Err = rebase.ErrCancelled
		return b[4].Job.SetResult(4)
	}))
	require.Equal(t, []int{10}, f.sizes())
	job := func(i int) *rebase.Job { return f.Job(f.calls[0][i].Job.ID) }
	for i, outcome := range []string{"failed", "dead", "snoozed", "cancelled"} {
		require.Equal(t, outcome, job(i).History[0].Outcome)
	}
	require.JSONEq(t, "4", string(job(4).Result))
	require.Equal(t, 6, f.Count(`status = 'succeeded'`))
}

func TestStepsAndWaitsAreRefusedWithTheirReason(t *testing.T) {
	t.Parallel()
	const child rebase.Workflow[int, int] = "child"
	plain := func(context.Context) (int, error) { return 0, errors.New("the step has run") }
	inTx := func(ctx context.Context, _ pgx.Tx) (int, error) { return plain(ctx) }
	f := setUp(t, 11)
	f.runOnce(f.worker(nil, nil, func(ctx context.Context, b batch) error {
		_, b[0].Err = rebase.Step(ctx, b[0].Job, "a", plain)
		_, b[1].Err = rebase.StepTx(ctx, b[1].Job, "a", inTx)
		_, _, b[2].Err = rebase.Try(ctx, b[2].Job, "a", plain, nil)
		_, _, b[3].Err = rebase.TryTx(ctx, b[3].Job, "a", inTx, nil)
		b[4].Err = b[4].Job.Sleep(ctx, "a", time.Hour)
		b[5].Err = b[5].Job.AwaitChildren(ctx)
		_, b[6].Err = b[6].Job.Select(ctx, "a", time.Hour)
		_, b[7].Err = b[7].Job.Patched(ctx, "a")
		_, b[8].Err = child.Start(ctx, b[8].Job, "a", 1, nil)
		_, _, b[9].Err = rebase.Child[int]{}.Await(ctx, b[9].Job)
		_, b[10].Err = rebase.Step(ctx, rebase.JobFrom(b[10].Context()), "a", plain)
		return nil
	}))
	require.Equal(t, 11, f.Count(`status = 'failed' and attempts = 1 and last_error like '%a job of a batch can have no steps or waits%'`))
}

func TestNilAfterAShutdownIsNoSuccess(t *testing.T) {
	t.Parallel()
	f := setUp(t, 100)
	began := make(chan struct{})
	var cause error
	w := f.worker(&rebase.WorkerOptions{ShutdownTimeout: harness.Patience}, nil, func(ctx context.Context, _ batch) error {
		close(began)
		<-ctx.Done()
		cause = context.Cause(ctx)
		return nil
	})
	running := f.Start(w)
	harness.Await(t, began)
	require.NoError(t, f.StopNow(w, running))
	require.Equal(t, rebase.ErrShutdown, cause)
	require.Equal(t, 100, f.Count(`status = 'pending' and attempts = 0`))
}

func TestNilAfterATimeoutIsNoSuccess(t *testing.T) {
	t.Parallel()
	f := setUp(t, 100)
	f.runOnce(f.worker(nil, &rebase.BatchOptions{Timeout: time.Second, Backoff: harness.At(time.Hour)}, func(ctx context.Context, _ batch) error {
		<-ctx.Done()
		if ctx.Err() != context.DeadlineExceeded || context.Cause(ctx) != rebase.ErrTimeout {
			t.Errorf("the context has ended with %v, and the cause %v", ctx.Err(), context.Cause(ctx))
		}
		return nil
	}))
	require.Equal(t, 100, f.Count(`status = 'pending' and attempts = 1`))
}

func TestCancelledJobsNeitherEndTheCallNorFreeItsSlot(t *testing.T) {
	t.Parallel()
	f := setUp(t, 40)
	began, end := make(chan batch, 2), make(chan struct{})
	w := f.worker(nil, &rebase.BatchOptions{Size: 20, Concurrency: 1}, func(ctx context.Context, b batch) error {
		began <- b
		<-end
		return ctx.Err()
	})
	f.Start(w)
	cancelled := harness.Await(t, began)[:10]
	for _, j := range cancelled {
		require.NoError(t, f.Q.Cancel(t.Context(), j.Job.ID, "unwanted"))
	}
	for _, j := range cancelled {
		f.RenewUntil(w, func() bool { return context.Cause(j.Context()) == rebase.ErrCancelled }, "the job's context has ended")
	}
	require.NoError(t, w.Ready(t.Context()))
	require.Equal(t, 20, f.Count(`status = 'pending'`))
	close(end)
	f.await(`status = 'succeeded' and attempts = 1`, 30)
}

func TestMiddlewareRunsForEachJobAndMayBlockOrSkip(t *testing.T) {
	t.Parallel()
	f := setUp(t, 50)
	type key struct{}
	semaphore := make(chan struct{}, 10)
	limit := func(next rebase.Handler) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error {
			if string(job.Payload) == "3" {
				return rebase.ErrCancelled
			}
			semaphore <- struct{}{}
			defer func() { <-semaphore }()
			return next(context.WithValue(ctx, key{}, job.ID), job)
		}
	}
	f.runOnce(f.worker(&rebase.WorkerOptions{Middleware: []rebase.Middleware{limit}}, nil, func(ctx context.Context, b batch) error {
		if ctx.Value(key{}) != nil || rebase.JobFrom(ctx) != nil {
			return errors.New("the call has the values of a job")
		}
		for _, j := range b {
			if j.Context().Value(key{}) != j.Job.ID {
				return errors.New("a job lacks its value")
			}
		}
		return nil
	}))
	require.Equal(t, 49, f.Count(`status = 'succeeded' and attempts = 1`))
	require.Equal(t, 1, f.Count(`status = 'cancelled'`))
}

func TestMiddlewareMayUseStepsAndCallTheHandlerAgain(t *testing.T) {
	t.Parallel()
	f := setUp(t, 20)
	twice := func(next rebase.Handler) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error {
			_ = next(ctx, job)
			if _, err := rebase.Step(ctx, job, "audit", func(context.Context) (int, error) { return 1, nil }); err != nil {
				return err
			}
			return next(ctx, job)
		}
	}
	f.runOnce(f.worker(&rebase.WorkerOptions{Middleware: []rebase.Middleware{twice}}, nil, func(context.Context, batch) error {
		if len(f.sizes()) == 1 {
			return harness.ErrBoom
		}
		return nil
	}))
	require.Equal(t, 20, f.Count(`status = 'succeeded' and attempts = 1`))
}

func TestAUnitTestBuildsABatchWithoutADatabase(t *testing.T) {
	t.Parallel()
	b := batch{{Payload: 1}, {Payload: 2, Err: harness.ErrBoom}, {Payload: 3, Job: &rebase.Job{ID: 7}}}
	require.NoError(t, b[0].Context().Err())
	require.ErrorContains(t, b.CompleteTx(t.Context(), nil), "not given to a handler by a worker")
}

func TestHandleBatchRefusesInvalidOptions(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	for text, opts := range map[string]rebase.BatchOptions{
		"Size -1":                              {Size: -1},
		"Size 10001":                           {Size: 10_001},
		"Interval -1s":                         {Interval: -time.Second},
		"Interval 1h0m0s":                      {Interval: time.Hour},
		"option Interval":                      {Interval: 5},
		"StartWithin 1s":                       {Interval: time.Second, StartWithin: time.Second},
		"LaneConcurrency 99 is below Size 100": {ByLane: true, LaneConcurrency: 99},
		"PerStep":                              {PerStep: true},
		"Version":                              {Version: 1},
		"option MaxAttempts -1":                {MaxAttempts: -1},
	} {
		func() {
			defer func() { require.Contains(t, recover(), text) }()
			Index.HandleBatch(r.Worker(nil), succeed, &opts)
		}()
	}
	require.PanicsWithValue(t, `rebase: HandleBatch: nil function for task "index"`, func() { Index.HandleBatch(r.Worker(nil), nil, nil) })
}

func TestABatchIsSortedByIDEvenIfMiddlewareReplacesItsJobs(t *testing.T) {
	t.Parallel()
	f := setUp(t, 300)
	f.Exec(`update rebase.jobs set run_at = now() - id * interval '1 ms'`)
	replaces := func(next rebase.Handler) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error { return next(ctx, &rebase.Job{Payload: job.Payload}) }
	}
	f.runOnce(f.worker(&rebase.WorkerOptions{Middleware: []rebase.Middleware{replaces}}, nil, succeed))
	require.Equal(t, 300, f.Count(`status = 'succeeded'`))
	for _, b := range f.calls {
		require.IsIncreasing(t, harness.Payloads(b))
	}
}

// A busy process can start a goroutine seconds late. No middleware has delayed that job, so the call waits for it.
func TestACallWaitsForAJobWhoseGoroutineStartsLate(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	f := setUp(t, 0)
	w := f.worker(nil, nil, succeed)
	f.Start(w)
	f.WaitForSleep(w)
	d := bridge.CurrentRun(w).Dispatcher
	d.Lock()
	start := d.Start
	d.Start = func(a *dispatch.Attempt) {
		if a.ID == 5 {
			time.AfterFunc(2500*time.Millisecond, func() { start(a) })
			return
		}
		start(a)
	}
	d.Unlock()
	f.enqueue(10, inLanes(0))
	f.await(`status = 'succeeded'`, 10)
	require.Equal(t, []int{10}, f.sizes())
}
