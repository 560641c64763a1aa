package rebase

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/pg"
)

// An enqueue in the caller's pgx.Batch. The queue never learns whether a transaction surrounds the batch, so it treats
// a batch that has succeeded as it treats a successful EnqueueTx. It reports nothing of any other batch.

// EnqueueInBatch adds one statement to the batch, which enqueues the item. It does no I/O. The job exists if and only if
// the batch's transaction commits. On a pool, a batch is its own transaction, so your writes and the job need one round
// trip together.
//
// If the batch's Close reads that statement's result and returns nil, it fills the Enqueued and reports the event, with
// Uncommitted set. Otherwise the Enqueued stays zero, even if the job exists. So read your own results with callbacks.
// The ID of a duplicate is 0. A duplicate waits for other transactions as in [Queue.EnqueueTx].
//
// EnqueueInBatch returns a *PayloadError, and leaves the batch unchanged, if the job is not valid or needs several
// statements: with Children, Parent or After, with both Sequence and UniqueFor, and in a Citus cluster. Use EnqueueTx
// for these jobs.
func (q *Queue) EnqueueInBatch(ctx context.Context, batch *pgx.Batch, item Item) (*Enqueued, error) {
	items := []Item{item}
	if batch == nil {
		return nil, refuseItem(items, 0, "batch", "it is nil; pass new(pgx.Batch)")
	}
	if node := q.node.Load(); node != nil && node.Anchor != nil {
		return nil, refuseItem(items, 0, "batch", "in a Citus cluster, a job needs several statements; use EnqueueTx")
	}
	jobs, err := q.encode(ctx, items, "")
	if err != nil {
		return nil, err
	}
	st, field, reason := jobs[0].Alone(int32(q.notify))
	if reason != "" {
		return nil, refuseItem(items, 0, field, reason)
	}
	if q.pool.Refused != nil { // the schema's name is invalid, and each statement returns that error
		return nil, pg.Run(ctx, q.pool.Join(q.pool.Refused), st)
	}
	done := new(Enqueued)
	q.pool.Schema.Append(batch, st, func() { *done = q.uncommitted(jobs)[0] })
	return done, nil
}
