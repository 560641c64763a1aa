package dispatch_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The deadline of an attempt.

// The attempt fails at its deadline and is tried again; the context ends with the cause
// ErrTimeout, which is also a context.DeadlineExceeded, and knew its deadline.
func TestAnAttemptThatTimesOutFailsAndIsRetried(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 2})
	causes := make(chan error, 2)
	w := r.Worker(&rebase.WorkerOptions{Timeout: time.Hour})
	w.Register("x", func(ctx context.Context, _ *rebase.Job) error {
		if _, ok := ctx.Deadline(); !ok {
			return rebase.Permanent(errors.New("no deadline"))
		}
		harness.TimeOut(w)
		causes <- context.Cause(ctx)
		return nil // too late
	}, nil)
	n, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.Equal(t, 2, n)
	for range 2 {
		cause := harness.Await(t, causes)
		require.ErrorIs(t, cause, rebase.ErrTimeout)
		require.ErrorIs(t, cause, context.DeadlineExceeded)
	}
	j := r.Job(id)
	require.Equal(t, rebase.StatusFailed, j.Status)
	require.Equal(t, "attempt timed out after 1h0m0s", j.LastError)
	require.Len(t, r.Log.Matching("WARN", "attempt timed out", fmt.Sprintf("job_id=%d ", id)), 2)
}

// The slot is free immediately, although the handler ignores its context; its result is dropped
// when it finally returns.
func TestAHandlerThatIgnoresItsTimeoutLosesItsSlotAtOnce(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	release, returned := make(chan struct{}), make(chan struct{})
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 1})
	w.Register("deaf", func(context.Context, *rebase.Job) error {
		defer close(returned)
		harness.TimeOut(w)
		<-release
		return nil
	}, nil)
	w.Register("next", harness.Succeed, nil)
	deaf := r.Enqueue("deaf", &rebase.EnqueueOptions{MaxAttempts: 1})
	s := r.Start(w)
	r.Ends(deaf, rebase.StatusFailed)
	next := r.Enqueue("next", nil)
	r.Ends(next, rebase.StatusSucceeded)
	close(release)
	harness.Await(t, returned)
	require.NoError(t, s.Stop())
	require.Equal(t, rebase.StatusFailed, r.Job(deaf).Status)
	require.Equal(t, 1, r.Job(deaf).Runs)
}

// The failure of an attempt that has timed out is recorded even if the worker is stopped, or
// RunOnce is done, just when the attempt's slot is free and its backoff is still being
// computed.
func TestATimeoutIsRecordedAlthoughTheWorkerEndsAtThatMoment(t *testing.T) {
	t.Parallel()
	for name, run := range map[string]func(ctx context.Context, w *rebase.Worker) error{
		"Run":     func(ctx context.Context, w *rebase.Worker) error { return w.Run(ctx) },
		"RunOnce": func(_ context.Context, w *rebase.Worker) error { _, err := w.RunOnce(context.Background()); return err },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			id := r.Enqueue("x", nil)
			ctx, cancel := context.WithCancel(t.Context())
			ended := make(chan error, 1)
			w := r.Worker(&rebase.WorkerOptions{Timeout: 50 * time.Millisecond, Backoff: func(int) time.Duration {
				cancel()
				select {
				case err := <-ended: // too early
					ended <- err
				case <-time.After(300 * time.Millisecond):
				}
				return time.Hour
			}})
			w.Register("x", harness.UntilDone, nil)
			go func() { ended <- run(ctx, w) }()
			require.NoError(t, harness.Await(t, ended))
			job := r.Job(id)
			require.Equal(t, rebase.StatusPending, job.Status)
			require.Equal(t, "attempt timed out after 50ms", job.LastError)
			require.Equal(t, 1, job.Attempts)
		})
	}
}

// Handlers that were given up return while the worker takes its leave. For the race detector:
// no goroutine waits for them.
func TestAbandonedHandlersReturnWhileTheWorkerStops(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	var begun, hanging sync.WaitGroup
	release := make(chan struct{})
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 50})
	w.Register("deaf", func(context.Context, *rebase.Job) error {
		begun.Done()
		defer hanging.Done()
		<-release
		return nil
	}, nil)
	begun.Add(50)
	hanging.Add(50)
	r.EnqueueMany("deaf", 50, &rebase.EnqueueOptions{MaxAttempts: 1})
	s := r.Start(w)
	begun.Wait()
	harness.TimeOut(w)
	r.Until(func() bool { return r.Count("status = 'failed'") == 50 }, "all have timed out")
	s.Cancel()
	close(release)
	hanging.Wait()
	harness.Await(t, s.Done)
	require.NoError(t, s.Err)
}

// Per worker and per task, and it can be switched off.
func TestTheTimeoutIsTheTasksElseTheWorkers(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	got := map[string]time.Duration{}
	h := func(ctx context.Context, job *rebase.Job) error {
		got[job.Task] = 0
		if d, ok := ctx.Deadline(); ok {
			got[job.Task] = time.Until(d).Round(time.Minute)
		}
		return nil
	}
	w := r.Worker(&rebase.WorkerOptions{Timeout: time.Hour, Concurrency: 1})
	w.Register("worker", h, nil)
	w.Register("task", h, &rebase.TaskOptions{Timeout: 2 * time.Hour})
	w.Register("off", h, &rebase.TaskOptions{Timeout: -1})
	for _, task := range []string{"worker", "task", "off"} {
		r.Enqueue(task, nil)
	}
	_, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.Equal(t, map[string]time.Duration{"worker": time.Hour, "task": 2 * time.Hour, "off": 0}, got)
}

// A running job that is cancelled: its context ends with ErrCancelled, soon,
// and nothing overwrites the cancel.
func TestACancelledJobsHandlerIsToldAndItsResultDropped(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", nil)
	begun, cause := make(chan struct{}), make(chan error, 1)
	s := r.Handle("x", nil, func(ctx context.Context, _ *rebase.Job) error {
		close(begun)
		<-ctx.Done()
		cause <- context.Cause(ctx)
		return nil
	})
	harness.Await(t, begun)
	require.NoError(t, r.Q.Cancel(t.Context(), id, "not wanted"))
	require.ErrorIs(t, harness.Await(t, cause), rebase.ErrCancelled)
	require.NoError(t, s.Stop())
	j := r.Job(id)
	require.Equal(t, rebase.StatusCancelled, j.Status)
	require.Equal(t, "not wanted", j.LastError)
	require.Len(t, r.Log.Matching("INFO", "cancelled"), 1)
	require.Empty(t, r.Log.Matching("WARN"), "a cancellation is not a fault")
}

// Cancel races with finish: one of them wins, and both sides know which.
func TestCancelAgainstFinishHasOneWinner(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	cancels := make(chan int64, 100)
	w := r.Worker(nil)
	w.Register("x", func(_ context.Context, job *rebase.Job) error { cancels <- job.ID; return nil }, nil)
	ids := r.EnqueueMany("x", 100, nil)
	s := r.Start(w)
	won := map[int64]bool{}
	for range ids {
		id := harness.Await(t, cancels)
		err := r.Q.Cancel(t.Context(), id, "race")
		if _, ok := errors.AsType[*rebase.StateError](err); !ok {
			require.NoError(t, err)
			won[id] = true
		}
	}
	r.Until(func() bool { return r.Count("finished_at is null") == 0 }, "all have ended")
	require.NoError(t, s.Stop())
	for _, id := range ids {
		want := rebase.StatusSucceeded
		if won[id] {
			want = rebase.StatusCancelled
		}
		require.Equal(t, want, r.Job(id).Status)
	}
}

// The handler's error only adds to the text. Even Permanent does not change the outcome.
func TestATimeoutNamesTheCallThatHung(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(&rebase.WorkerOptions{Timeout: time.Hour, Backoff: harness.At(time.Hour)})
	w.Register("x", func(ctx context.Context, _ *rebase.Job) error {
		harness.TimeOut(w)
		<-ctx.Done()
		return rebase.Permanent(fmt.Errorf("POST /translate: %w", context.DeadlineExceeded))
	}, nil)
	// A stall of the machine can make one handler too late for its text.
	r.Until(func() bool {
		id := r.Enqueue("x", nil)
		_, err := w.RunOnce(t.Context())
		require.NoError(t, err)
		job := r.Job(id)
		require.Equal(t, rebase.StatusPending, job.Status)
		require.Equal(t, 1, job.Attempts)
		return job.LastError == "attempt timed out after 1h0m0s: POST /translate: context deadline exceeded"
	}, "the error names the call")
}

// timeOutWith lets a new job time out, and returns its LastError. The handler then returns late.
func timeOutWith(r *harness.Rig, late error) string {
	id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 1})
	noOutage := func(error) bool { return false } // the default waits a second for evidence of one
	w := r.Worker(&rebase.WorkerOptions{Timeout: time.Hour, IsInfrastructure: noOutage})
	w.Register("x", func(context.Context, *rebase.Job) error {
		harness.TimeOut(w)
		return late
	}, nil)
	_, err := w.RunOnce(r.T.Context())
	require.NoError(r.T, err)
	return r.Job(id).LastError
}

func TestATimeoutOmitsAnErrorThatOnlyRepeatsIt(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	for _, late := range []error{rebase.ErrTimeout, context.DeadlineExceeded, context.Canceled} {
		require.Equal(t, "attempt timed out after 1h0m0s", timeOutWith(r, late), late)
	}
}

func TestATimeoutHasOnlyTheStartOfALongError(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	var text string
	// A stall of the machine can make one handler too late for its text.
	r.Until(func() bool {
		text = timeOutWith(r, errors.New(strings.Repeat("x", 2000)))
		return strings.Contains(text, ": xxx")
	}, "the error has the handler's text")
	require.Equal(t, "attempt timed out after 1h0m0s: "+strings.Repeat("x", 474)+"… (cut, 2000 bytes in all)", text)
}
