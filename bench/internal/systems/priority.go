package systems

// Clients whose second task has a higher priority than the first. Both tasks share the slots of one worker. Rebase declares
// the priority in the worker. River stores it in the job, and runs both tasks in one queue.

import (
	"context"

	"github.com/riverqueue/river"

	"github.com/rebasejobs/rebase"
)

// A Prioritizer can run the second task before the first.
type Prioritizer interface {
	// WithPriority returns a client that is also a Seconder.
	WithPriority() Client
}

type rebasePriority struct{ *rebaseClient }

func (c *rebaseClient) WithPriority() Client { return rebasePriority{c} }

func (c rebasePriority) Work(ctx context.Context, what Worker, h Handler) (func() error, error) {
	return c.work(ctx, what, h, &rebase.TaskOptions{Priority: 1}), nil
}

// In River, a lower number goes first, and the default is the highest priority.
const (
	riverUrgent   = 1
	riverOrdinary = 2
)

type riverPriority struct{ *riverClient }

func (c *riverClient) WithPriority() Client { return riverPriority{c} }

func (c riverPriority) Insert(ctx context.Context, b Batch) error {
	params := make([]river.InsertManyParams, b.N)
	for i := range params {
		params[i] = river.InsertManyParams{Args: args{}, InsertOpts: &river.InsertOpts{Priority: riverOrdinary}}
	}
	_, err := c.inserter.InsertManyFast(ctx, params)
	return err
}

func (c riverPriority) EnqueueSecond(ctx context.Context, sent int64) error {
	_, err := c.inserter.Insert(ctx, args{Sent: sent}, &river.InsertOpts{Priority: riverUrgent})
	return err
}

func (c riverPriority) Work(ctx context.Context, what Worker, h Handler) (func() error, error) {
	what.Second = false // no second queue
	return c.riverClient.Work(ctx, what, h)
}
