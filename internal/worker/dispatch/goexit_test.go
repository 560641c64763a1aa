package dispatch_test

// A function of the user's that calls runtime.Goexit, as a failed assertion does in a test, ends
// no goroutine of the library.

import (
	"context"
	"runtime"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func exits(int) time.Duration {
	runtime.Goexit()
	return 0
}

type exitingError struct{}

func (exitingError) Error() string {
	runtime.Goexit()
	return ""
}

// The slot goes on and the failure is recorded.
func TestGoexitInABackoffOrAnErrorLeaksNoSlot(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string]struct {
		backoff rebase.Backoff
		err     error
	}{"backoff": {exits, harness.ErrBoom}, "error": {harness.At(0), exitingError{}}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			r.EnqueueMany("x", 3, &rebase.EnqueueOptions{MaxAttempts: 1})
			require.Equal(t, 3, r.Once("x", &rebase.WorkerOptions{Concurrency: 1, Backoff: opts.backoff}, func(context.Context, *rebase.Job) error { return opts.err }))
			require.Equal(t, 3, r.Count("status = 'failed' and last_error <> ''"))
		})
	}
}

// The watch also continues.
func TestGoexitInABackoffEndsNoWatch(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.EnqueueMany("x", 2, &rebase.EnqueueOptions{MaxAttempts: 1})
	release := make(chan struct{})
	defer close(release)
	s := r.Handle("x", &rebase.WorkerOptions{Concurrency: 1, Timeout: 50 * time.Millisecond, Backoff: exits}, func(context.Context, *rebase.Job) error {
		<-release
		return nil
	})
	r.Until(func() bool { return r.Count("status = 'failed'") == 2 }, "both have timed out")
	require.NoError(t, s.Stop())
}

// A Goexit in Archive does not end the recorder either: results continue to be recorded, and
// the jobs stay.
func TestGoexitInArchiveEndsNoRecorder(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("x", nil)
	require.Equal(t, 1, r.Once("x", nil, harness.Succeed))
	r.Exec("update rebase.jobs set finished_at = now() - interval '10 days', created_at = now() - interval '10 days'")
	archive := func(context.Context, pgx.Tx, []*rebase.Job) error { runtime.Goexit(); return nil }
	r.Handle("x", &rebase.WorkerOptions{Retention: rebase.Retention{Archive: archive}}, harness.Succeed)
	r.Until(func() bool { return len(r.Log.Matching("runtime.Goexit")) > 0 }, "the worker logs it")
	r.Ends(r.Enqueue("x", nil), rebase.StatusSucceeded)
	require.Equal(t, 2, r.Count("true"))
}
