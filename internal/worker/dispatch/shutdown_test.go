package dispatch_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestAShutdownIsLoggedBeforeItWaitsForHandlers(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("x", nil)
	begun := make(chan struct{})
	held, release := context.WithCancel(t.Context())
	defer release()
	s := r.Handle("x", &rebase.WorkerOptions{ShutdownTimeout: time.Hour}, func(context.Context, *rebase.Job) error {
		close(begun)
		<-held.Done()
		return nil
	})
	harness.Await(t, begun)
	s.Cancel()
	r.Logged(1, "INFO", "worker is shutting down", "running=1", "shutdown_timeout=1h0m0s")
	release()
	require.NoError(t, s.Stop())
}

func TestOnlyARunOnceThatHasFinishedItsJobsLogsNoShutdown(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("x", nil)
	r.Once("x", nil, harness.Succeed)
	require.Empty(t, r.Log.Matching("worker is shutting down"))

	id := r.Enqueue("x", nil)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	held, release := context.WithCancel(t.Context())
	defer release()
	w := r.Worker(&rebase.WorkerOptions{ShutdownTimeout: time.Hour})
	w.Register("x", func(context.Context, *rebase.Job) error {
		cancel()
		<-held.Done()
		return nil
	}, nil)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, _ = w.RunOnce(ctx) // the job's status shows the result
	}()
	r.Logged(1, "worker is shutting down", "running=1")
	release()
	harness.Await(t, ended)
	require.Equal(t, rebase.StatusSucceeded, r.Status(id))
}

func TestAnIdleWorkerLogsItsShutdown(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(nil)
	w.Register("x", harness.Succeed, nil)
	s := r.Start(w)
	r.WaitForSleep(w)
	require.NoError(t, s.Stop())
	require.Len(t, r.Log.Matching("INFO", "worker is shutting down", "running=0"), 1)
}
