package behaviour_test

// The recipes that replace River's queues (docs/limits.md) and its RunOnStart (docs/schedules.md).

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestTheTasksOfOneWorkerShareItsSlotsAndDelayNoOtherWorker(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	started, release := make(chan struct{}, 4), make(chan struct{})
	defer close(release)
	convert := func(context.Context, *rebase.Job) error {
		started <- struct{}{}
		<-release
		return nil
	}
	general := r.Worker(&rebase.WorkerOptions{Concurrency: 50})
	general.Register("mail", harness.Succeed, nil)
	media := r.Worker(&rebase.WorkerOptions{Concurrency: 2})
	media.Register("resize", convert, nil)
	media.Register("transcode", convert, &rebase.TaskOptions{Priority: -1})
	r.EnqueueMany("resize", 1, nil)
	r.EnqueueMany("transcode", 3, nil)
	r.Start(general)
	r.Start(media)
	harness.Await(t, started)
	harness.Await(t, started)
	r.Ends(r.Enqueue("mail", nil), rebase.StatusSucceeded)
	require.Empty(t, started, "both slots of the other worker are busy")
}

func TestProcessesThatStartTogetherEnqueueOneJob(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	atStart := &rebase.EnqueueOptions{IdempotencyKey: "start", UniqueFor: time.Hour}
	require.False(t, r.Offer("refresh-rates", atStart).Duplicate)
	require.Equal(t, 1, r.Once("refresh-rates", nil, harness.Succeed))
	require.True(t, r.Offer("refresh-rates", atStart).Duplicate, "also after the first job has ended")
}
