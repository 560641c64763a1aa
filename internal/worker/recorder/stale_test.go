package recorder_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// Only the fence protects the row that another worker holds by now from a stale attempt: the
// first worker learns of its loss only when it tries to write.
func TestTheFenceRefusesAStaleAttemptOfAnotherWorker(t *testing.T) {
	t.Parallel()
	for name, result := range map[string]error{
		"success": nil, "failure": harness.ErrBoom, "permanent": rebase.Permanent(harness.ErrBoom), "snooze": rebase.Snooze(time.Hour), "cancelled": rebase.ErrCancelled,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			stale := harness.NewRig(t)
			began, finish := make(chan int64, 1), make(chan struct{})
			one := stale.Handle("x", &rebase.WorkerOptions{Concurrency: 1, PollOnly: true}, func(_ context.Context, job *rebase.Job) error {
				began <- job.ID
				<-finish
				return result
			})
			// Its first renewal has passed, so that it does not learn of the loss before it
			// writes.
			stale.Until(func() bool { return harness.Ask[int](stale, "select count(*)::int from rebase.workers") == 1 }, "the first heartbeat")
			id := stale.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 1})
			require.Equal(t, id, harness.Await(t, began))
			stale.Lose(id)

			holder := harness.NewRigOn(t, stale.Pool)
			holds, end := make(chan int64, 1), make(chan struct{})
			two := holder.Handle("x", nil, func(_ context.Context, job *rebase.Job) error {
				holds <- job.Fence
				<-end
				return nil
			})
			fence := harness.Await(t, holds)
			close(finish)
			stale.Until(func() bool { return len(stale.Log.Matching("WARN", "lease lost")) == 1 }, "the loss is logged")
			job := stale.Job(id)
			require.Equal(t, rebase.StatusRunning, job.Status)
			require.Equal(t, fence, job.Fence)
			require.Empty(t, job.LastError)
			close(end)
			require.Equal(t, 2, stale.Ends(id, rebase.StatusSucceeded).Runs)
			require.NoError(t, one.Stop())
			require.NoError(t, two.Stop())
		})
	}
}
