package patterns_test

import (
	"context"
	"fmt"
	"time"

	"github.com/rebasejobs/rebase"
)

func checkAge(job *rebase.Job) error {
	since := job.CreatedAt
	if !job.Slot.IsZero() {
		since = job.Slot // a schedule that catches up creates its job late
	}
	if job.UpdatedAt.Sub(since) > 10*time.Minute {
		return fmt.Errorf("the job has expired: %w", rebase.ErrCancelled)
	}
	return nil
}

// To cancel a job that is too old to be useful, or one that snoozes indefinitely, check its age. job.UpdatedAt is the
// time at which the worker took the job, by the database's clock.
//
// If you delay, replace or debounce a job, its CreatedAt can be long before it is due, and this check would cancel it.
// For such a job, put a deadline into the payload, and compare job.UpdatedAt with that.
func Example_letAJobExpire() {
	const SendCode rebase.Task[string] = "send-code"

	var worker *rebase.Worker // from rebase.NewWorker
	SendCode.Handle(worker, func(_ context.Context, job *rebase.Job, phone string) error {
		if err := checkAge(job); err != nil {
			return err
		}
		fmt.Println("sending a code to", phone)
		return nil
	}, nil)
}
