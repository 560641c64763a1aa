package harness

import (
	"context"
	"time"

	"github.com/rebasejobs/rebase"
)

// Calls returns a handler that calls a child of the task. The step has the name of the task.
func Calls(task string) rebase.Handler {
	return func(ctx context.Context, job *rebase.Job) error {
		_, err := rebase.Workflow[any, any](task).Call(ctx, job, task, nil, nil)
		return err
	}
}

// Nested returns three waiting jobs: a "purchase" has called a "fulfil", which has called a "charge". That one has run
// once with the handler, and its backoff is an hour.
func (r *Rig) Nested(h rebase.Handler) (purchase, fulfil, charge int64) {
	r.T.Helper()
	const child = `select id from rebase.details where parent = $1`
	purchase = r.Enqueue("purchase", nil)
	r.Once("purchase", nil, Calls("fulfil"))
	r.Once("fulfil", nil, Calls("charge"))
	r.Once("charge", &rebase.WorkerOptions{Backoff: At(time.Hour)}, h)
	fulfil = Ask[int64](r, child, purchase)
	return purchase, fulfil, Ask[int64](r, child, fulfil)
}
