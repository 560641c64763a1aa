package recorder

import (
	"context"
	"time"

	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// A lease belongs to a claim and not to a job: one row of rebase.claims for all jobs of a claim statement. The worker
// extends these rows at every third of the visibility timeout. Leases do not depend on the rows of jobs, so a job whose
// row is locked or rejected cannot end a lease. A worker that holds no job also sends a renewal, because the reply
// proves that it can reach the database. Only a process that has proved this for a whole period may take back the jobs
// of others.
//
// Heartbeats can meet locks (heartbeat.go). They follow in a transaction of their own, so that no renewal waits for
// them.

// renewClaimsSQL extends leases, except those that rebase.reclaim has ended. It relies on the primary key of
// rebase.claims.
const renewClaimsSQL = `
update rebase.claims k
set locked_until = now() + $2::interval, lease = $2::interval, ending = $3::boolean
where k.ctid = any(array(
  select c.ctid
  from rebase.claims c
  where c.token = any($1::bigint[]) and c.lease <> '0'
  for no key update skip locked
))
returning k.token`

// renewJobsSQL copies the end of the lease into the jobs' rows, where Job.LockedUntil and plain SQL read it. It also
// sets started_at of jobs that were claimed ahead and have started since, because the reaper gives the attempt back if
// a job has not started. It relies on the primary key.
const renewJobsSQL = `
update rebase.jobs j
set locked_until = now() + $4::interval, started_at = coalesce(j.started_at, now() - x.took)
from (
  select y.ctid, u.took::interval as took
  from rows from (unnest($1::bigint[]), unnest($2::bigint[]), unnest($3::text[])) as u (id, fence, took)
  cross join lateral (
    select p.ctid
    from rebase.jobs p
    where p.id = u.id and p.fence = u.fence
    limit 1
    for no key update skip locked
  ) y
) x
where j.ctid = x.ctid`

// A renewal contains the results of one round.
type renewal struct {
	*dispatch.Holding
	terms
	kept       []int64 // tokens whose claims were extended
	mismatches []dispatch.FenceMismatch
}

// renew extends all leases and then sends a heartbeat. If the worker holds no job, one round does both. If the database
// rejects this round, renew sends the renewal alone, to find out whether leases can be extended.
func (r *Recorder) renew(ctx context.Context) error {
	n := &renewal{Holding: r.d.Holding(), terms: r.terms()}
	began := time.Now()
	var also []pg.Statement
	idle := len(n.Tokens) == 0
	if idle {
		also = []pg.Statement{r.extendClaims(n)}
	} else if err := r.extend(ctx, n); err != nil {
		return err
	}
	rejection, err := r.sendHeartbeat(ctx, also...)
	if err == nil && rejection == nil && idle {
		r.renewalSucceeded(began)
	}
	if err != nil || rejection == nil {
		return err
	}
	if idle {
		if err := r.extend(ctx, n); err != nil {
			return err
		}
	}
	return r.heartbeatRejected(ctx, rejection)
}

// extend extends all leases, and ends the attempts that have lost theirs. The leases need only the first statement.
// If the database rejects one of the others, because of a single row or a lock on the table, extend leaves it out.
func (r *Recorder) extend(ctx context.Context, n *renewal) error {
	all := []pg.Statement{r.extendClaims(n), FindMismatches(n.Attempts, &n.mismatches), r.extendJobs(n)}
	for {
		n.mismatches = nil
		sent := time.Now()
		err := r.session.Round(ctx, r.Lease.Round(), all...)
		if last := len(all) - 1; last > 0 && pg.IsRejected(err) {
			all = all[:last]
			continue
		}
		if err == nil {
			r.renewalSucceeded(sent)
			r.extended(n, sent)
		}
		return err
	}
}

func (r *Recorder) extendClaims(n *renewal) pg.Statement {
	return pg.Statement{SQL: renewClaimsSQL, Args: []any{n.Tokens, pg.Interval(n.lease), n.ending}, Rows: pg.Column(&n.kept)}
}

func (r *Recorder) extendJobs(n *renewal) pg.Statement {
	ids, fences := fencesOf(n.Attempts)
	tooks := make([]*string, len(n.Attempts))
	for i := range n.Attempts {
		if n.Took[i] >= 0 {
			tooks[i] = new(pg.Interval(n.Took[i]))
		}
	}
	return pg.Statement{SQL: renewJobsSQL, Args: []any{ids, fences, tooks, pg.Interval(n.lease)}}
}

// extended ends the attempts that have lost their jobs. If a claim was not extended, because its row was locked or it
// was reclaimed, the next renewal follows soon.
func (r *Recorder) extended(n *renewal, sent time.Time) {
	lost := r.d.Renewed(n.kept, n.mismatches, sent)
	r.noteRestarts(n.mismatches)
	if len(n.kept) < len(n.Tokens) {
		r.Renew.By(sent.Add(time.Second))
	}
	for _, a := range lost {
		if a.Keyed {
			r.Upkeep.Found(true) // an enqueue with its key may wait for this attempt
		}
		switch a.Event {
		case history.Cancelled:
			r.Log.Info("rebase: a running job was cancelled", "job_id", a.ID, "task", a.Task, "attempt", a.Number, "worker", r.Worker)
		case dispatch.LeaseLost:
			r.Log.Warn("rebase: lease lost; the handler's context is cancelled", "job_id", a.ID, "task", a.Task, "attempt", a.Number, "worker", r.Worker)
		}
	}
}

// Cancelled starts a renewal as soon as this worker holds the cancelled or restarted job: a cancellation can overtake
// the reply to the claim. The renewal finds that the job is gone.
//
// The id 0 reports a Reclaim. The heartbeat of the renewal then finds the leases that have ended.
func (r *Recorder) Cancelled(id int64) {
	if id == 0 {
		r.Renew.Now()
		return
	}
	r.d.WhenHeld(id, r.Renew.Now)
}
