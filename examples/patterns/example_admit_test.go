package patterns_test

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

const Fulfil rebase.Task[int] = "fulfil" // a workflow

const Admit rebase.Task[int] = "admit" // enqueue this task instead of Fulfil

func admit(pool *pgxpool.Pool, queue *rebase.Queue, worker *rebase.Worker) {
	Admit.Handle(worker, func(ctx context.Context, job *rebase.Job, order int) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if _, err := Fulfil.EnqueueTx(ctx, queue, tx, order, nil); err != nil {
				return err
			}
			return job.CompleteTx(ctx, tx)
		})
	}, &rebase.TaskOptions{Priority: -1, Concurrency: 1})
}

// A workflow that continues after a wait goes behind the backlog of its task. To finish begun workflows first, keep the
// backlog in a second task with a lower priority.
//
// The worker then admits new workflows only when those in progress leave a slot free. This is not a limit: while
// workflows sleep or await a signal, it admits more.
func Example_finishBegunWorkflowsFirst() {
	var pool *pgxpool.Pool // your pool
	queue := rebase.New(pool, nil)
	worker := rebase.NewWorker(queue, nil) // also register the handler of Fulfil
	admit(pool, queue, worker)
}
