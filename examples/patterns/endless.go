package patterns

// A job has at most 1,000 steps and waits, so an endless one restarts itself after each round, with its state as the
// payload. It keeps its id and the signals that it has not received. Enqueue it with an IdempotencyKey.
// A counter that forms a provider's idempotency key must also be in the payload, or the keys repeat after a restart.
// Retention deletes the children of Start from earlier rounds. Children with Parent stay for as long as the job, so let
// its handler delete them.

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
)

const (
	Tally rebase.Task[int]   = "tally" // the payload is the total
	Add   rebase.Signal[int] = "add"
)

type Tallies struct{ Queue *rebase.Queue }

func (t Tallies) Handle(ctx context.Context, job *rebase.Job, total int) error {
	n, _, err := Add.Await(ctx, job, 0)
	if err != nil {
		return err
	}
	return Continue(ctx, t.Queue, job, total+n)
}

// Continue restarts a job that has a key, with a new payload and without steps. The handler must return its error.
func Continue(ctx context.Context, q *rebase.Queue, job *rebase.Job, payload any) error {
	_, err := rebase.StepTx(ctx, job, "continue", func(ctx context.Context, tx pgx.Tx) (rebase.Enqueued, error) {
		return q.EnqueueTx(ctx, tx, job.Task, payload, &rebase.EnqueueOptions{IdempotencyKey: job.IdempotencyKey, Meta: job.Meta, Replace: true})
	})
	if err != nil {
		return err
	}
	return rebase.Snooze(0)
}
