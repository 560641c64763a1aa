// Package expiry cancels the pending jobs whose expires_at has passed.
//
// The rule that no run begins after that time does not depend on this package: the dispatcher drops a claimed job that
// has expired. An Expirer ends the jobs that no claim reaches, because they wait, are paused, or are deep in a backlog.
// It follows the reminders of schema/expiry.sql, so it reads no other job. Each worker has one, for the jobs of all
// tasks.
package expiry

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/upkeep"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

const (
	// longestRest limits the rest after a slow sweep.
	longestRest = 30 * time.Second
	// gap is the time for which reminders collect. Most of them belong to jobs that have ended in time.
	gap       = time.Second
	sliceRows = 500
)

// An Expirer is a duty of the recorder. A sweep checks the due reminders in slices, from the oldest on. No notification
// announces the reminders of other processes, so the Expirer is also a hook of the heartbeat, which finds them.
type Expirer struct {
	upkeep.Env
	finder pg.Upkeep
	timer  *loop.Timer
	swept  atomic.Bool // the first sweep has ended

	// The recorder's goroutine owns the following fields.
	after     reminder // the position of the sweep; an old snapshot keeps the deleted rows before it in the index
	most      pg.Bound
	restUntil time.Time
	logged    time.Time // when a rejection was last logged
}

// A reminder is a row of rebase.expiry_reminders.
type reminder struct {
	at  time.Time
	job int64
}

var start = reminder{at: schema.FirstTime}

// New returns an expirer. For RunOnce, its first sweep is due immediately. finder passes on the nudges and the
// replacements of cancelled jobs.
func New(env upkeep.Env, finder pg.Upkeep) *Expirer {
	first := loop.Never
	if env.Once {
		first = time.Time{}
	}
	return &Expirer{Env: env, finder: finder, timer: loop.NewTimer(env.Dispatcher.Record, first), after: start}
}

// firstSQL returns the microseconds until the first reminder is due. It relies on the primary key.
const firstSQL = `select (extract(epoch from e.at - now()) * 1000000)::bigint from rebase.expiry_reminders e order by e.at limit 1`

// Statements returns the query that is sent with each heartbeat.
func (e *Expirer) Statements() (statements []pg.Statement, held bool) {
	var us int64
	return []pg.Statement{{SQL: firstSQL, Rows: pg.Each(func() { e.Expect(time.Now().Add(pg.Microseconds(new(max(us, 0))))) }, &us)}}, false
}

// Sent does nothing, because the query has changed nothing.
func (e *Expirer) Sent(bool) {}

// At returns the time of the next slice. No request shortens a rest.
func (e *Expirer) At() time.Time { return loop.Max(e.timer.At(), e.restUntil) }

// Expect requests a sweep at a time at which a job may expire.
func (e *Expirer) Expect(at time.Time) { e.timer.By(at) }

// Expired requests a sweep after a claim has cancelled jobs. That sweep finds their reminders, and so their nudges.
func (e *Expirer) Expired() { e.Expect(time.Now()) }

// Recorded calls Expect for those of the attempts whose jobs may wait again. For a job that has expired, it requests a
// sweep immediately, because others probably follow it.
func (e *Expirer) Recorded(list []*dispatch.Attempt) {
	for _, a := range list {
		if a.Expires && a.Recorded != history.Succeeded {
			e.Expect(a.ExpiresAt())
		}
	}
}

// Pending reports whether the first sweep has not ended. RunOnce waits for it.
func (e *Expirer) Pending() bool { return !e.swept.Load() }

// Do runs one slice.
func (e *Expirer) Do(ctx context.Context, now time.Time) error {
	e.timer.Set(loop.Never)
	more, err := e.slice(ctx)
	if more {
		// The living jobs of a lane wait behind its expired ones, so a sweep gets half of the time, and not a tenth.
		e.restUntil = time.Now().Add(time.Since(now))
		e.timer.By(now)
		return nil
	}
	e.after = start
	e.restUntil = loop.Min(loop.Cooldown(now), now.Add(longestRest))
	e.swept.Store(true)
	e.Dispatcher.Changed.Set()
	if err != nil {
		return fmt.Errorf("cancel expired jobs: %w", err) // the next heartbeat requests another sweep
	}
	return nil
}

// dueSQL returns at most $3 due reminders after the position $1, $2. It relies on the primary key.
const dueSQL = `
select e.at, e.job
from rebase.expiry_reminders e
where (e.at, e.job) > ($1::timestamptz, $2::bigint) and e.at <= now()
order by e.at, e.job
limit $3::int`

// nextSQL returns the microseconds until the next reminder is due. It relies on the primary key.
const nextSQL = `
select (extract(epoch from e.at - now()) * 1000000)::bigint
from rebase.expiry_reminders e
where e.at > now()
order by e.at
limit 1`

const checkSQL = `select rebase.check_expiry($1::timestamptz[], $2::bigint[], $3::int)`

// slice checks the next reminders, and reports whether the sweep continues. It halves a slice that the database rejects,
// and passes over a single reminder that it rejects.
func (e *Expirer) slice(ctx context.Context) (more bool, err error) {
	most := e.most.Of(sliceRows)
	var times []time.Time
	var jobs []int64
	var last reminder
	due := pg.Statement{SQL: dueSQL, Args: []any{e.after.at, e.after.job, most}, Rows: pg.Each(func() {
		times = append(times, last.at)
		jobs = append(jobs, last.job)
	}, &last.at, &last.job)}
	if err := e.Session.Round(ctx, e.Lease.Round(), due, e.planNext()); err != nil || jobs == nil {
		return false, err
	}
	began := time.Now()
	err = e.check(ctx, times, jobs)
	switch {
	case err == nil:
		e.most.Grow(len(jobs), time.Since(began), e.Lease.Round(), sliceRows)
	case !pg.IsRejected(err):
		return false, err
	case len(jobs) > 1:
		e.most.Shrink(len(jobs))
		return true, nil
	case began.Sub(e.logged) >= time.Minute:
		e.logged = began
		e.Log.Error("rebase: cancelling an expired job failed; retrying", "job_id", last.job, "error", err, "worker", e.Worker)
	}
	e.after = last
	return len(jobs) == most, nil
}

// check cancels the jobs that have expired, and tells the parts of the worker that act on the end of a job.
func (e *Expirer) check(ctx context.Context, times []time.Time, jobs []int64) error {
	var expired int
	var replaced bool
	err := e.Session.Round(ctx, e.Lease.Round(),
		pg.Statement{SQL: checkSQL, Args: []any{times, jobs, e.Notify}, Rows: pg.Scan(&expired)}, e.finder.Find(&replaced), e.planNext())
	if err != nil {
		return err
	}
	if replaced {
		e.finder.Found(true)
	}
	if expired > 0 {
		e.Dispatcher.Wake() // for their subscribers
	}
	return nil
}

// planNext returns the statement that plans the sweep for the next reminder.
func (e *Expirer) planNext() pg.Statement {
	var us int64
	return pg.Statement{SQL: nextSQL, Rows: pg.Each(func() { e.Expect(time.Now().Add(max(pg.Microseconds(&us), gap))) }, &us)}
}

// inTxSQL leaves the reminders, so that parallel tests lock no common row. It relies on the primary key.
const inTxSQL = `
select rebase.expire(array(select distinct e.job from rebase.expiry_reminders e where e.at <= statement_timestamp()), $1::int)`

// InTx returns the statement that cancels the expired jobs of a test's transaction. notify is the NotifyMode.
func InTx(notify int32) pg.Statement { return pg.Statement{SQL: inTxSQL, Args: []any{notify}} }
