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
