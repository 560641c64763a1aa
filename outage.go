package rebase

import (
	"context"

	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
	"github.com/rebasejobs/rebase/internal/worker/outage"
)

// This file decides whether a failure of a handler, a step or a try is a setback (guarantee 4). Package outage judges
// the error, unless the user's IsInfrastructure replaces it or the job has used up its setbacks. The file also warns of
// a pool that is stuck.

// maxSetbacks is the number of setbacks that use no attempt, until the job succeeds or is snoozed.
const maxSetbacks = 25

// isOutage reports whether err alone makes the failure a setback. If the user's IsInfrastructure panics, the default
// applies.
func (r *run) isOutage(a *dispatch.Attempt, err error) (is bool) {
	if a.UsedSetbacks() >= maxSetbacks {
		return false
	}
	if r.w.opts.defaultInfrastructure {
		return r.isRefusal(err)
	}
	defer r.guard("IsInfrastructure", func() { is = r.isRefusal(err) })
	return r.w.opts.IsInfrastructure(err)
}

// mayBeOutage reports whether the failure is a setback if the worker's own connection has also broken. A failover can
// also lose the commit of CompleteTx.
func (r *run) mayBeOutage(a *dispatch.Attempt, err error) bool {
	if a.UsedSetbacks() >= maxSetbacks || !r.w.opts.defaultInfrastructure {
		return false
	}
	return err == dispatch.ErrNotCommitted || r.outages.MayBeCut(err)
}

// awaitCut reports whether the worker's own connection has broken during the attempt. That session may be the last that
// a crashing server ends, so awaitCut first waits for a heartbeat.
func (r *run) awaitCut(ctx context.Context, a *dispatch.Attempt) bool {
	if !a.WasCut() && r.tx == nil {
		r.recorder.Renew.Now()
		loop.Sleep(r.dispatcher.FailureDelay, ctx.Done())
	}
	return a.WasCut()
}

// repeatsWrite reports whether the write of a finished step is repeated after err. The handler does not get that error,
// so it logs the cause.
func (r *run) repeatsWrite(err error) bool {
	if !outage.MayPass(err) {
		return false
	}
	if r.isNews(outage.Unstored) {
		r.log.Warn("rebase: a finished step cannot be stored; trying again", "error", payload.Storable(payload.ErrorText(err), 500), "worker", r.id)
	}
	return true
}

// isRefusal is the default of WorkerOptions.IsInfrastructure. It also logs the cause.
func (r *run) isRefusal(err error) bool {
	cause := r.outages.Refusal(r.base, err)
	if cause == outage.NoRefusal {
		return false
	}
	if r.isNews(cause) {
		r.log.Warn("rebase: handlers cannot use the database; their jobs will run again, and lose no attempt",
			"cause", string(cause), "error", payload.Storable(payload.ErrorText(err), 500), "worker", r.id)
	}
	return true
}

// isNews reports whether the cause must be logged. A failure of the worker's own connections has its own line.
func (r *run) isNews(cause outage.Refusal) bool {
	away := r.connectivity.Results.Away() || r.connectivity.Claims.Away()
	return !away && r.outages.IsNews(cause)
}

// watchPool warns if the queue's pool is stuck, until ctx ends.
func (r *run) watchPool(ctx context.Context) {
	watch := outage.PoolWatch{Pool: r.w.q.pool.Pool}
	for ctx.Err() == nil {
		if watch.Stuck(ctx) && r.isNews(outage.StuckPool) {
			r.log.Warn("rebase: the pool is stuck: all its connections are in use, and none was released for 30 s; "+
				"look for a query on the pool inside StepTx or another transaction, or for a missing Close, Rollback or Release",
				"runbook", "The pool is stuck", "max_conns", watch.Pool.Stat().MaxConns(), "worker", r.id)
		}
		loop.Sleep(outage.PoolInterval, ctx.Done())
	}
}
