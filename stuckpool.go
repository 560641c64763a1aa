package rebase

import (
	"context"

	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/worker/outage"
)

// This file warns of a pool that is stuck. Package outage watches the pool.

// watchPool reports a stuck pool in the log and in the worker's row, until ctx ends.
func (r *run) watchPool(ctx context.Context) {
	watch := outage.PoolWatch{Pool: r.w.q.pool.Pool}
	for ctx.Err() == nil {
		if watch.Stuck(ctx) && r.isNews(outage.StuckPool) {
			r.log.Warn("rebase: the pool is stuck: all its connections are in use, and none was released for 30 s; "+
				"look for a query on the pool inside StepTx or another transaction, or for a missing Close, Rollback or Release",
				"runbook", "The pool is stuck", "max_conns", watch.Pool.Stat().MaxConns(), "worker", r.id)
		}
		r.recorder.SetStuckPool(watch.StaysStuck())
		loop.Sleep(outage.PoolInterval, ctx.Done())
	}
}
