package patterns_test

import (
	"context"
	"log/slog"
	"time"

	"github.com/rebasejobs/rebase"
)

func deleteOldPings(ctx context.Context, queue *rebase.Queue) error {
	before := time.Now().Add(-time.Hour)
	succeeded, err := queue.DeleteAll(ctx, rebase.Filter{Task: "ping", Status: rebase.StatusSucceeded, FinishedBefore: before})
	if err != nil {
		return err
	}
	cancelled, err := queue.DeleteAll(ctx, rebase.Filter{Task: "ping", Status: rebase.StatusCancelled, FinishedBefore: before})
	if err != nil {
		return err
	}
	slog.InfoContext(ctx, "deleted old pings", "succeeded", succeeded, "cancelled", cancelled)
	return nil
}

// To keep the jobs of one task for a shorter time than WorkerOptions.Retention, let the job of an hourly schedule delete
// them. Also delete the cancelled jobs, or the health check reports that most jobs were cancelled.
//
// DeleteAll does not call Retention.Archive. A job with After cannot read the result of a deleted job.
func Example_shorterRetentionForOneTask() {
	var queue *rebase.Queue // from rebase.New
	worker := rebase.NewWorker(queue, nil)
	worker.Register("delete-old-pings", func(ctx context.Context, _ *rebase.Job) error {
		return deleteOldPings(ctx, queue)
	}, nil)
	worker.Schedule(rebase.Schedule{ID: "delete-old-pings", Every: time.Hour, Task: "delete-old-pings"})
}
