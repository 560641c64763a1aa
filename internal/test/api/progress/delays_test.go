package progress

// Jobs that are due later: delays, snoozes and retries.

import (
	"context"
	"fmt"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func delays() feature {
	return feature{
		options:    func(w *world, o *rebase.EnqueueOptions) { o.Delay = pick(w, 0, 0, 0, moment, long) },
		operations: []operation{{1, runNow}},
		endings: []ending{
			{name: "snoozes for a moment", timed: true, returns: rebase.Snooze(moment)},
			{name: "snoozes for long", returns: rebase.Snooze(long)},
		},
	}
}

func retries() feature {
	return feature{
		options:    func(w *world, o *rebase.EnqueueOptions) { o.MaxAttempts = pick(w, 0, 0, 1, 2) },
		operations: []operation{{1, runNow}},
		endings: []ending{
			{name: "fails for a moment", timed: true, do: failWith(rebase.RetryAfter(moment, harness.ErrBoom))},
			{name: "fails for long", returns: rebase.RetryAfter(long, harness.ErrBoom)},
			{name: "fails", timed: true, do: failWith(harness.ErrBoom)},
		},
	}
}

// failWith returns the error only in the first attempt. The second backoff is too long for a step, and too short for the story.
func failWith(err error) func(context.Context, *rebase.Queue, *rebase.Job) error {
	return func(_ context.Context, _ *rebase.Queue, j *rebase.Job) error {
		if j.Attempts > 1 {
			return rebase.RetryAfter(long, harness.ErrBoom)
		}
		return err
	}
}

// notDue holds the jobs that are due after the story, whichever feature has postponed them.
func notDue(_ *world, v *view, j *job) []rebase.Reason {
	switch {
	case !j.pending() || j.parked() || j.waits != "" || !v.distant(j.RunAt):
		return nil
	case j.Attempts > 0 && !j.Snoozed:
		return []rebase.Reason{rebase.ReasonRetry}
	}
	return []rebase.Reason{rebase.ReasonScheduled}
}

func runNow(w *world) {
	delayed := func(j *job) bool { return notDue(w, w.view, j) != nil }
	w.withJob(delayed, func(j *job) {
		w.step(fmt.Sprint("RunNow ", j), func() error { return errorOf(w.operator.RunNow(w.ctx, rebase.Filter{IDs: rebase.IDs(j.ID)})) })
		if delayed(w.view.job(j.ID)) {
			w.fail(w.view, "%v is not due after RunNow", j)
		}
	})
}
