package behaviour_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A handler receives a Job of its own, and a context that behaves like one of the standard library.

// spoil changes every exported field of a job that the worker could depend on.
func spoil(job *rebase.Job) {
	job.ID, job.Fence, job.Task, job.Lane = 4711, 1, "other", "other"
	job.Attempts, job.MaxAttempts, job.Runs = 90, 1, 90
	job.Status, job.History = rebase.StatusCancelled, []rebase.Attempt{{}}
}

func TestAHandlerThatChangesItsJobChangesNothingForTheWorker(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Effects()
	ends := map[string]func(context.Context, *rebase.Job) error{
		"nil":        func(context.Context, *rebase.Job) error { return nil },
		"CompleteTx": func(ctx context.Context, job *rebase.Job) error { return harness.Complete(ctx, r, job, true) },
		"error": func(_ context.Context, job *rebase.Job) error {
			if job.Runs == 1 {
				return harness.ErrBoom
			}
			return nil
		},
	}
	w := r.Worker(nil)
	for task, end := range ends {
		w.Register(task, func(ctx context.Context, job *rebase.Job) error {
			if task == "error" && job.Runs > 1 {
				return nil
			}
			spoil(job)
			job.Runs = 1
			return end(ctx, job)
		}, nil)
		r.Enqueue(task, nil)
	}
	n, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.Equal(t, 4, n, "the failed job runs twice, and the others once")
	require.Equal(t, 3, r.Count("status = 'succeeded'"))
	require.Empty(t, r.Log.Matching("lease lost"))
}

// It fails with -race if the worker reads the Job that the handler changes.
func TestAHandlerMayChangeItsJobWhileTheWorkerRenewsTheLease(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", nil)
	w := r.Worker(nil)
	w.Register("x", func(_ context.Context, job *rebase.Job) error {
		spoil(job)
		first := harness.Ask[time.Time](r, "select locked_until from rebase.jobs")
		r.RenewUntil(w, func() bool {
			spoil(job)
			return r.Count("locked_until > $1", first) == 1
		}, "the lease is renewed")
		return nil
	}, nil)
	r.Start(w)
	r.Ends(id, rebase.StatusSucceeded)
	require.Equal(t, 1, r.Count("runs = 1"))
}

func TestAMiddlewareSliceCanBeReusedAfterNewWorker(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("x", nil)
	wrapped := 0
	opts := &rebase.WorkerOptions{Middleware: []rebase.Middleware{func(next rebase.Handler) rebase.Handler {
		wrapped++
		return next
	}}}
	w := r.Worker(opts)
	opts.Middleware[0] = func(rebase.Handler) rebase.Handler { panic("of another worker") }
	w.Register("x", harness.Succeed, nil)
	require.Equal(t, 1, wrapped)
}

// Services distinguish "too slow" from "shutting down" by ctx.Err().
func TestAfterItsTimeoutAContextHasExceededItsDeadline(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	type key struct{}
	const attempts = 20 // an attempt can time out before its handler has begun
	seen := make(chan []error, attempts)
	w := r.Worker(&rebase.WorkerOptions{Timeout: 50 * time.Millisecond})
	w.Register("x", func(ctx context.Context, _ *rebase.Job) error {
		derived, cancel := context.WithCancel(context.WithValue(ctx, key{}, 1))
		defer cancel()
		<-derived.Done()
		<-ctx.Done()
		seen <- []error{ctx.Err(), derived.Err(), context.Cause(ctx), context.Cause(derived)}
		return nil
	}, nil)
	r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: attempts})
	r.Start(w)
	require.Equal(t, []error{context.DeadlineExceeded, context.DeadlineExceeded, rebase.ErrTimeout, rebase.ErrTimeout}, harness.Await(t, seen))
}

// A cancellation, a lost lease and a shutdown cancel the context. They do not exceed a deadline.
func TestACancelledJobsContextIsCancelled(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", nil)
	began, seen := make(chan struct{}), make(chan []error, 1)
	r.Handle("x", nil, func(ctx context.Context, _ *rebase.Job) error {
		close(began)
		<-ctx.Done()
		seen <- []error{ctx.Err(), context.Cause(ctx)}
		return nil
	})
	harness.Await(t, began)
	require.NoError(t, r.Q.Cancel(t.Context(), id, ""))
	require.Equal(t, []error{context.Canceled, rebase.ErrCancelled}, harness.Await(t, seen))
}

// Code that recognizes timeouts as those of package net also recognizes an attempt's.
func TestErrTimeoutIsATimeoutLikeThatOfAContext(t *testing.T) {
	t.Parallel()
	type netError interface { // net.Error
		error
		Timeout() bool
		Temporary() bool
	}
	for _, err := range []error{context.DeadlineExceeded, rebase.ErrTimeout} {
		timeout, ok := errors.AsType[netError](err)
		require.True(t, ok, err)
		require.True(t, timeout.Timeout() && timeout.Temporary(), err)
	}
}
