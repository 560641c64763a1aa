package patterns

// A job runs another one, which has its own workers, limits and retries, and uses its result.

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
)

const (
	Publish rebase.Task[string] = "publish"
	Render  rebase.Task[string] = "render" // its handler calls SetResult with the address of a page
)

type Publisher struct{ Queue *rebase.Queue }

func (p Publisher) Handle(ctx context.Context, job *rebase.Job, text string) error {
	address, err := RunChild[string](ctx, p.Queue, job, "render", Render, text)
	if err != nil {
		return err
	}
	return job.SetResult("published at " + address)
}

// RunChild returns the result of a child. It stores no failure, so a Redrive of the family continues the job.
func RunChild[R, T any](ctx context.Context, q *rebase.Queue, job *rebase.Job, name string, task rebase.Task[T], payload T) (result R, err error) {
	started, err := rebase.StepTx(ctx, job, "start "+name, func(ctx context.Context, tx pgx.Tx) (rebase.Enqueued, error) {
		return task.EnqueueTx(ctx, q, tx, payload, &rebase.EnqueueOptions{Parent: job.ID})
	})
	if err != nil {
		return result, err
	}
	if err := job.AwaitChildren(ctx); err != nil {
		return result, err
	}
	child, err := q.Job(ctx, started.ID) // retention keeps it until this job has succeeded
	if err != nil {
		return result, err
	}
	if child.Status != rebase.StatusSucceeded {
		return result, rebase.Permanent(fmt.Errorf("%s: job %d is %s: %s", name, child.ID, child.Status, child.LastError))
	}
	err = json.Unmarshal(child.Result, &result)
	return result, err
}
