//go:build !base

package systems

// The parts of rebase's client that differ in a build with another commit: see base.go. Code that needs a recent addition
// to the library belongs here, and its substitute in head_base.go.

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/worker/claimer"
	"github.com/rebasejobs/rebase/internal/worker/recorder"
)

const rebaseName = "rebase"

// urgentTask returns the options of a task that goes before the others.
func urgentTask() (*rebase.TaskOptions, error) { return &rebase.TaskOptions{Priority: 1}, nil }

// handleWorkflowChild registers the child of a workflow, and returns its Call.
func handleWorkflowChild(w *rebase.Worker) (childCall, error) {
	const double rebase.Workflow[int, int] = secondTask
	double.Handle(w, func(_ context.Context, _ *rebase.Job, n int) (int, error) { return 2 * n, nil }, nil)
	return func(ctx context.Context, parent *rebase.Job, n int) (int, error) {
		return double.Call(ctx, parent, "double", n, nil)
	}, nil
}

// handleBatches registers a function that gets many jobs in each call.
func (c batchClient) handleBatches(w *rebase.Worker, h Handler) error {
	rebase.Task[args](task).HandleBatch(w, func(ctx context.Context, b rebase.Batch[args]) error {
		time.Sleep(c.calls.Take)
		for _, j := range b {
			h(j.Payload.Sent)
		}
		if !c.calls.CompleteTx {
			return nil
		}
		return pgx.BeginFunc(ctx, c.pool, func(tx pgx.Tx) error { return b.CompleteTx(ctx, tx) })
	}, &rebase.BatchOptions{Size: c.calls.Size})
	return nil
}

// WriteInBatch implements BatchWriter. It needs no substitute, because its scenario tests for that interface.
func (c *rebaseClient) WriteInBatch(ctx context.Context) error {
	batch := new(pgx.Batch)
	batch.Queue(orderSQL, customer)
	if _, err := c.queue.EnqueueInBatch(ctx, batch, rebase.Item{Task: task, Payload: args{}}); err != nil {
		return err
	}
	return c.pool.SendBatch(ctx, batch).Close()
}

var claimSQL, succeedSQL, overSQL = claimer.Statements["claimSQL"], recorder.Statements["succeedRangeSQL"], recorder.Statements["overSQL"]
