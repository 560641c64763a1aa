package patterns

// A whole workflow must end within a time, whichever step or wait it has reached. A second job is due at that time, and
// cancels the workflow. To clean up afterwards, subscribe to the workflow's Task.Cancelled, as cleanup.go does.
//
// The second job runs even if the workflow has ended long before, and then does nothing. A workflow that an operator
// retries after its deadline has no further one.

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
)

const Expire rebase.Task[int64] = "expire" // the payload is the id of the workflow

type Deadlines struct{ Queue *rebase.Queue }

// Start enqueues a workflow that is cancelled unless it ends within the limit.
func (d Deadlines) Start(ctx context.Context, tx pgx.Tx, workflow rebase.Item, limit time.Duration) (rebase.Enqueued, error) {
	started, err := d.Queue.EnqueueTx(ctx, tx, workflow.Task, workflow.Payload, workflow.Options)
	if err != nil || started.Duplicate {
		return started, err
	}
	_, err = Expire.EnqueueTx(ctx, d.Queue, tx, started.ID, &rebase.EnqueueOptions{Delay: limit})
	return started, err
}

// Handle is the handler of Expire.
func (d Deadlines) Handle(ctx context.Context, _ *rebase.Job, workflow int64) error {
	err := d.Queue.Cancel(ctx, workflow, "the workflow has missed its deadline")
	if _, ended := errors.AsType[*rebase.StateError](err); ended || errors.Is(err, rebase.ErrNotFound) {
		return nil
	}
	return err
}
