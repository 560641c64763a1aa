package dashboard_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestAWorkerThatShutsDownOffersNoSlots(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	started, release := make(chan struct{}), make(chan struct{})
	defer close(release)
	w := s.Worker(&rebase.WorkerOptions{Concurrency: 3, ShutdownTimeout: time.Hour})
	w.Register("export", func(context.Context, *rebase.Job) error {
		close(started)
		<-release
		return nil
	}, nil)
	s.Enqueue("export", nil)
	ctx, shutDown := context.WithCancel(t.Context())
	stopped := make(chan error)
	go func() { stopped <- w.Run(ctx) }()
	t.Cleanup(func() { require.NoError(t, <-stopped) })
	harness.Await(t, started)
	shutDown()
	s.Until(func() bool { return strings.Contains(s.get("workers").heading(), "1 shutting down") }, "the page shows the shutdown")

	require.NoError(t, s.Q.SetLimits(t.Context(), rebase.Limits{Task: "export", Slots: 2}))
	late := s.Enqueue("export", &rebase.EnqueueOptions{RunAt: time.Now().Add(-time.Hour)})
	s.Exec(`update rebase.jobs set created_at = now() - interval '1 hour', run_at = now() - interval '1 hour' where id = $1`, late)
	require.Contains(t, s.get("").text(), `all workers of task "export" are shutting down, and start no jobs. Start a worker`)
	require.Equal(t, "All workers of export are shutting down, and start no jobs", s.get("task?task=export").heading())

	s.IdleWorker("export")
	require.Contains(t, s.get(jobPath(late)).text(), "0 of 5 slots for its task on 1 live worker")
}
