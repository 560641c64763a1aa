package advice_test

// The steps for an invoice whose code changes while it waits.

import (
	"context"
	"time"

	"github.com/rebasejobs/rebase"
)

// pauses is the old code. Its wait has the name that the runbook uses.
func pauses(ctx context.Context, job *rebase.Job) error { return job.Sleep(ctx, "NAME", time.Minute) }

// checks is the changed code.
func checks(ctx context.Context, job *rebase.Job) error {
	_, err := rebase.Step(ctx, job, "check", func(context.Context) (bool, error) { return true, nil })
	return err
}

func patched(ctx context.Context, job *rebase.Job) error {
	isNew, err := job.Patched(ctx, "check")
	if err != nil {
		return err
	}
	if isNew {
		return checks(ctx, job)
	}
	return pauses(ctx, job)
}

// deploys starts strict workers, in which the invoice runs the code before its work.
func deploys(code rebase.Handler) step {
	return step{run: func(s *shop) {
		handle := func(ctx context.Context, job *rebase.Job, d document) error {
			if d.Name == "invoice" {
				if err := code(ctx, job); err != nil {
					return err
				}
			}
			s.record(d.Name)
			return nil
		}
		s.handlers = func(w *rebase.Worker) {
			rebase.Handle(w, task, handle, &rebase.TaskOptions{Strict: true})
			rebase.Handle(w, "other", handle, nil)
		}
		s.settle()
	}}
}

func worksAfter(interval string) step {
	return step{run: func(s *shop) {
		s.Later(interval)
		s.settle()
	}}
}

var staysStopped = step{run: func(s *shop) {
	for _, st := range []step{deploys(pauses), deploys(checks), worksAfter("2 min"), worksAfter("16 min"), finds("stopped"), waits} {
		st.run(s)
	}
	s.Exec(`update rebase.jobs set run_at = now() + interval '5 min' where id = $1`, s.ids["ID"]) // the longest delay
}}
