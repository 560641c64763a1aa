package dispatch_test

// TaskOptions.BackoffFor, and what a handler's error and CompleteTx do after a timeout.

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/rebasetest"
)

// hoursUntil returns the time until the job is due.
func hoursUntil(r *harness.Rig, id int64) float64 {
	return time.Until(r.Job(id).RunAt).Round(10 * time.Minute).Hours()
}

// delayed returns a worker whose Backoff is an hour.
func delayed(r *harness.Rig) *rebase.Worker {
	noOutage := func(error) bool { return false } // the default waits a second for evidence of one
	return r.Worker(&rebase.WorkerOptions{Backoff: harness.At(time.Hour), IsInfrastructure: noOutage})
}

func runOnce(t *testing.T, w *rebase.Worker) {
	_, err := w.RunOnce(t.Context())
	require.NoError(t, err)
}

func TestBackoffForGetsTheJobAndTheErrorOfEachFailedAttemptOnce(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		fail    func(*rebase.Worker) error
		matches func(error) bool
	}{
		"error": {
			func(*rebase.Worker) error { return harness.ErrBoom },
			func(err error) bool { return err == harness.ErrBoom },
		},
		"panic": {
			func(*rebase.Worker) error { panic("boom") },
			func(err error) bool { _, is := errors.AsType[*rebase.PanicError](err); return is },
		},
		"timeout": {
			func(w *rebase.Worker) error { harness.TimeOut(w); return harness.ErrBoom },
			func(err error) bool { return errors.Is(err, rebase.ErrTimeout) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			enqueued, err := r.Q.Enqueue(t.Context(), "x", 7, &rebase.EnqueueOptions{Meta: map[string]string{"site": "a"}})
			require.NoError(t, err)
			r.Exec(`update rebase.jobs set attempts = 1`)
			calls := make(chan string, 2)
			w := delayed(r)
			w.Register("x", func(_ context.Context, job *rebase.Job) error {
				job.Payload = nil
				clear(job.Meta)
				return c.fail(w)
			}, &rebase.TaskOptions{BackoffFor: func(job *rebase.Job, err error) time.Duration {
				calls <- fmt.Sprintln(job.ID, string(job.Payload), job.Meta, job.Attempts, c.matches(err))
				return 5 * time.Hour
			}})
			runOnce(t, w)
			require.Len(t, calls, 1)
			require.Equal(t, fmt.Sprintln(enqueued.ID, "7 map[site:a] 2 true"), <-calls)
			require.EqualValues(t, 5, hoursUntil(r, enqueued.ID))
		})
	}
}

// The attempt times out while BackoffFor has its error, so two calls run at the same time.
func TestEachCallOfBackoffForHasItsOwnJob(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("x", &rebase.EnqueueOptions{Meta: map[string]string{"site": "a"}})
	w := delayed(r)
	seen := make(chan string, 1)
	timedOut := make(chan struct{})
	w.Register("x", func(context.Context, *rebase.Job) error { return harness.ErrBoom },
		&rebase.TaskOptions{BackoffFor: func(job *rebase.Job, err error) time.Duration {
			if errors.Is(err, rebase.ErrTimeout) {
				seen <- fmt.Sprint(job.Attempts, job.Meta)
				close(timedOut)
				return 0
			}
			job.Attempts = 7
			clear(job.Meta)
			harness.TimeOut(w)
			<-timedOut
			return 0
		}})
	runOnce(t, w)
	require.Equal(t, "1 map[site:a]", harness.Await(t, seen))
}

func TestTheDelayOfBackoffForIsCombinedWithBackoffAndRetryAfter(t *testing.T) {
	t.Parallel()
	always := func(d time.Duration) func() time.Duration { return func() time.Duration { return d } }
	cases := map[string]struct {
		choose func() time.Duration
		err    error
		hours  float64
	}{
		"zero selects Backoff":    {always(0), harness.ErrBoom, 1},
		"shorter than Backoff":    {always(30 * time.Minute), harness.ErrBoom, 0.5},
		"RetryAfter lengthens":    {always(2 * time.Hour), rebase.RetryAfter(3*time.Hour, nil), 3},
		"RetryAfter is shorter":   {always(2 * time.Hour), rebase.RetryAfter(time.Minute, nil), 2},
		"at most ten years":       {always(1<<63 - 1), harness.ErrBoom, 3650 * 24},
		"a panic selects Backoff": {func() time.Duration { panic("boom") }, harness.ErrBoom, 1},
	}
	r := harness.NewRig(t)
	w := delayed(r)
	ids := map[string]int64{}
	for name, c := range cases {
		ids[name] = r.Enqueue(name, nil)
		w.Register(name, func(context.Context, *rebase.Job) error { return c.err },
			&rebase.TaskOptions{BackoffFor: func(*rebase.Job, error) time.Duration { return c.choose() }})
	}
	runOnce(t, w)
	for name, c := range cases {
		require.Equal(t, c.hours, hoursUntil(r, ids[name]), name)
	}
	require.Len(t, r.Log.Matching("ERROR", "BackoffFor panicked"), 1)
}

func TestAGoexitInBackoffForLosesNoFailure(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 1})
	w := delayed(r)
	w.Register("x", func(context.Context, *rebase.Job) error { return harness.ErrBoom },
		&rebase.TaskOptions{BackoffFor: func(*rebase.Job, error) time.Duration { runtime.Goexit(); return 0 }})
	runOnce(t, w)
	require.Equal(t, "boom", r.Job(id).LastError)
}

func TestBackoffForIsNotCalledWithoutAFailedAttempt(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Effects()
	w := r.Worker(&rebase.WorkerOptions{Backoff: harness.At(time.Hour)})
	var calls atomic.Int32
	for task, h := range map[string]rebase.Handler{
		"success":  harness.Succeed,
		"complete": func(ctx context.Context, job *rebase.Job) error { return harness.Complete(ctx, r, job, true) },
		"snooze":   func(context.Context, *rebase.Job) error { return rebase.Snooze(time.Hour) },
		"setback":  func(context.Context, *rebase.Job) error { return harness.PgError("53100") },
		"cancelled": func(ctx context.Context, job *rebase.Job) error {
			if err := r.Q.Cancel(t.Context(), job.ID, "unwanted"); err != nil {
				return err
			}
			return harness.UntilDone(ctx, job)
		},
	} {
		r.Enqueue(task, nil)
		w.Register(task, h, &rebase.TaskOptions{BackoffFor: func(*rebase.Job, error) time.Duration { calls.Add(1); return 0 }})
	}
	runOnce(t, w)
	require.Equal(t, 5, r.Count("runs = 1 and status <> 'running'"))
	require.Zero(t, calls.Load())
}

func TestEachJobOfABatchGetsItsOwnDelay(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ids := r.EnqueueMany("x", 3, nil)
	w := delayed(r)
	byID := func(job *rebase.Job, _ error) time.Duration { return time.Duration(job.ID) * time.Hour }
	rebase.Task[any]("x").HandleBatch(w, func(context.Context, rebase.Batch[any]) error { return harness.ErrBoom },
		&rebase.BatchOptions{BackoffFor: byID})
	runOnce(t, w)
	for _, id := range ids {
		require.EqualValues(t, id, hoursUntil(r, id))
	}
}

func TestRetryAfterHoldsAfterATimeout(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	w := delayed(r)
	w.Register("x", func(ctx context.Context, _ *rebase.Job) error {
		harness.TimeOut(w)
		return rebase.RetryAfter(4*time.Hour, ctx.Err())
	}, nil)
	// A stall of the machine can make one handler too late for its delay.
	r.Until(func() bool {
		id := r.Enqueue("x", nil)
		runOnce(t, w)
		return hoursUntil(r, id) == 4
	}, "the job has the handler's delay")
}

// A typed nil pointer panics in its method Unwrap.
func TestABrokenErrorAfterATimeoutIsOnlyAFailure(t *testing.T) {
	t.Parallel()
	require.Contains(t, timeOutWith(harness.NewRig(t), (*rebase.RetryAfterError)(nil)), "attempt timed out")
}

func TestTheErrorOfCompleteTxAfterATimeoutMatchesErrTimeout(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	w := delayed(r)
	errs := make(chan error, 1)
	completeLate := func(complete func(context.Context, pgx.Tx) error) error {
		harness.TimeOut(w)
		errs <- pgx.BeginFunc(t.Context(), r.Pool, func(tx pgx.Tx) error { return complete(t.Context(), tx) })
		return nil
	}
	w.Register("alone", func(_ context.Context, job *rebase.Job) error { return completeLate(job.CompleteTx) }, nil)
	rebase.Task[any]("batch").HandleBatch(w, func(_ context.Context, b rebase.Batch[any]) error { return completeLate(b.CompleteTx) }, nil)
	for _, task := range []string{"alone", "batch"} {
		id := r.Enqueue(task, nil)
		runOnce(t, w)
		err := harness.Await(t, errs)
		require.ErrorIs(t, err, rebase.ErrTimeout, task)
		require.ErrorIs(t, err, rebase.ErrLeaseLost, task)
		require.Equal(t, rebase.StatusPending, r.Status(id), task)
	}
}

func TestPackageRebasetestAppliesTheSameRulesAfterATimeout(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	const task rebase.Task[any] = "x"
	r.Enqueue("x", nil)
	tx, err := r.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { require.NoError(t, tx.Rollback(t.Context())) }()
	var completion, seen error
	w := delayed(r)
	w.Register("x", func(ctx context.Context, job *rebase.Job) error {
		<-ctx.Done()
		completion = job.CompleteTx(t.Context(), tx)
		return rebase.RetryAfter(3*time.Hour, harness.ErrBoom)
	}, &rebase.TaskOptions{Timeout: time.Millisecond, BackoffFor: func(job *rebase.Job, err error) time.Duration {
		seen = err
		return time.Duration(job.Attempts) * 2 * time.Hour
	}})
	first := rebasetest.WorkOne(t, tx, w, task)
	require.Equal(t, 3*time.Hour, first.Delay)
	require.ErrorIs(t, completion, rebase.ErrTimeout)
	require.ErrorIs(t, seen, rebase.ErrTimeout)
	require.ErrorIs(t, seen, harness.ErrBoom)
	require.Equal(t, 4*time.Hour, rebasetest.WorkJob(t, tx, w, first.Job).Delay)
}
