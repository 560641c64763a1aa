package rebase

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/rebasejobs/rebase/internal/listing"
	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// Operations that change all jobs of a Filter. Each lists ids, and changes the jobs of a page in one short transaction. No
// statement waits for a lock: the operation returns to locked jobs at its end.

// bulkRows is the maximum number of jobs in one transaction.
const bulkRows = 500

// lockPatience is the time without progress after which an operation leaves the jobs that are still locked.
const lockPatience = time.Second

// A bulk changes the jobs that a listing returns.
type bulk struct {
	q       *Queue
	call    string // in errors
	changes string // an SQL condition on j: the jobs that the operation can change
	deletes bool
	ends    bool           // the jobs, and therefore their replacements
	first   []pg.Statement // follow the lock in its transaction
	sql     string         // changes the jobs listing.Locked, and returns their number and another value
	args    []any
	count   string         // follows sql, and corrects its number; may be ""
	also    []pg.Statement // follow sql in its transaction
	after   func()         // called after each commit; may be nil
	limit   int            // of changed jobs; 0 or less: none
	sort    func([]int64)  // orders the jobs before the first change; if nil, they change while they are listed

	n       int     // jobs that were changed
	refused error   // of the first job that the database refused to change
	stuck   []int64 // jobs that the database refused to change
	skipped []int64 // locked jobs to return to
	locked  []int64 // jobs that stayed locked
}

// all changes the jobs that the filter selects, and returns their number.
func (b *bulk) all(ctx context.Context, f *listing.Filter, from *listing.Place) (int, error) {
	cancel, err := b.q.replacements().Selected(ctx, f)
	if err != nil {
		return 0, fmt.Errorf("rebase: %s: %w", b.call, err)
	}
	if b.ends {
		b.first = cancel
	}
	if b.ends && f.Sequence != "" && from == nil {
		f.Newest = true // the end of an older job would start the next one
	}
	if b.ends && f.Family != 0 {
		err = b.downwards(ctx, *f, from)
	} else {
		err = b.listed(ctx, f, from)
	}
	if n := listing.Skipped(ctx); n != nil {
		*n += len(b.locked)
	} else if len(b.locked) > 0 {
		b.q.log.Warn("rebase: an operation has skipped jobs because other transactions have locked them",
			"operation", b.call, "jobs", len(b.locked), "job_ids", idList(b.locked))
	}
	if err != nil {
		err = fmt.Errorf("rebase: %s: %w", b.call, err)
	}
	return b.n, errors.Join(err, b.refused)
}

// room returns the size of the next batch, or 0 at the limit.
func (b *bulk) room() int {
	if b.limit <= 0 {
		return bulkRows
	}
	return min(bulkRows, b.limit-b.n)
}

// downwards ends a family generation by generation. It leaves the descendants of a job that it could not change, because their
// end would start that job.
func (b *bulk) downwards(ctx context.Context, f listing.Filter, from *listing.Place) (err error) {
	root, named, only := f.Family, f.IDs != nil, slices.Sorted(slices.Values(f.IDs))
	f.Family = 0
	for level := []int64{root}; len(level) > 0 && b.room() > 0; {
		if f.IDs = level; named {
			f.IDs = listing.Among(level, only)
		}
		if err := b.listed(ctx, &f, from); err != nil {
			return err
		}
		left := map[int64]bool{}
		for _, id := range slices.Concat(b.locked, b.stuck) {
			left[id] = true
		}
		level = slices.DeleteFunc(level, func(id int64) bool { return left[id] })
		if level, err = listing.Generation(ctx, b.q.pool, root, level); err != nil {
			return err
		}
	}
	return nil
}

// listed changes the jobs in the order of their listing, or in that of b.sort.
func (b *bulk) listed(ctx context.Context, f *listing.Filter, from *listing.Place) error {
	var ids []int64
	for row, err := range listing.Read(ctx, b.q.pool, f, from, listing.Reader[Status]{Size: bulkRows, Columns: `j.status`, Read: readStatus}) {
		if err != nil {
			return err
		}
		if ids = append(ids, row.Place.ID); !b.enough(len(ids)) {
			continue
		}
		if err := b.changeAll(ctx, f, ids); err != nil || b.room() == 0 {
			return err
		}
		ids = nil
	}
	if err := b.changeAll(ctx, f, ids); err != nil {
		return err
	}
	return b.revisit(ctx, f)
}

// enough reports whether n listed jobs are changed before the listing continues.
func (b *bulk) enough(n int) bool {
	if b.sort == nil {
		return n >= b.room()
	}
	return b.limit > 0 && n >= b.limit-b.n
}

// changeAll changes the jobs in batches, up to the limit.
func (b *bulk) changeAll(ctx context.Context, f *listing.Filter, ids []int64) error {
	if b.sort != nil {
		b.sort(ids)
	}
	for len(ids) > 0 && b.room() > 0 {
		n := min(len(ids), b.room())
		if err := b.change(ctx, f, ids[:n]); err != nil {
			return err
		}
		ids = ids[n:]
	}
	return nil
}

// revisit returns to the skipped jobs. Most of them were in a worker's claim or result, which takes milliseconds. Locked jobs are
// not an error, so it stops before a deadline of ctx would make them one.
func (b *bulk) revisit(ctx context.Context, f *listing.Filter) error {
	const firstPause = 5 * time.Millisecond
	slices.Sort(b.skipped)
	b.skipped = slices.Compact(b.skipped)
	progress := time.Now()
	for pause, last := firstPause, false; len(b.skipped) > 0 && !last; pause = min(2*pause, lockPatience/8) {
		if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < pause+lockPatience/4 {
			break
		}
		loop.Sleep(pause, ctx.Done())
		ids, before := b.skipped, len(b.skipped)
		b.skipped, last = nil, time.Since(progress) > lockPatience
		if err := b.changeAll(ctx, f, ids); err != nil || b.room() == 0 {
			return err
		}
		if len(b.skipped) < before {
			progress, pause, last = time.Now(), firstPause, false
		}
	}
	b.locked, b.skipped = append(b.locked, b.skipped...), nil
	return nil
}

// change changes the jobs, and returns an error if the others cannot be changed either. It halves a batch that is refused.
func (b *bulk) change(ctx context.Context, f *listing.Filter, ids []int64) error {
	if len(ids) == 0 {
		return nil
	}
	for p := (pg.Parts[int64]{ids}); len(p) > 0; {
		var n, asked int
		var skipped []int64
		began := time.Now()
		all := append([]pg.Statement{f.Lock(p[0], b.changes, b.deletes, &skipped)}, b.first...)
		if b.deletes {
			all = append(all, pg.Statement{SQL: cancelKeyedSQL})
		}
		all = append(all, pg.Statement{SQL: b.sql, Args: b.args, Rows: pg.Scan(&n, &asked)})
		if b.count != "" {
			all = append(all, pg.Statement{SQL: b.count, Rows: pg.Scan(&n)})
		}
		err := b.q.pool.Try(ctx, append(all, b.also...)...)
		if err == nil {
			p.Done()
			b.n, b.skipped = b.n+n, append(b.skipped, skipped...)
			if b.after != nil {
				b.after()
			}
			loop.Sleep(time.Since(began)/2, ctx.Done()) // leaves the server to the workers
			continue
		}
		if !isTaken(err) && !isOfRow(err) {
			return err
		}
		switch id, alone := p.Rejected(); {
		case !alone, isKeyTaken(err):
		case isTaken(err):
			b.skipped = append(b.skipped, id)
		default:
			b.stuck, b.refused = append(b.stuck, id), cmp.Or(b.refused, fmt.Errorf("rebase: %s: job %d: %w", b.call, id, err))
		}
	}
	return nil
}

// isTaken reports whether another transaction has the row or the key of a job. The codes are lock_not_available and
// deadlock_detected.
func isTaken(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && (isKeyTaken(err) || pgErr.Code == "55P03" || pgErr.Code == "40P01")
}

// isOfRow reports whether err is probably about a single row: a value (class 22), a constraint (class 23), or an exception
// that a trigger raised (class P0, or RAISE with any code). Other errors probably concern all rows.
func isOfRow(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && len(pgErr.Code) == 5 && (pgErr.Code[:2] == "22" || pgErr.Code[:2] == "23" || pgErr.Code[:2] == "P0" || pgErr.Routine == "exec_stmt_raise")
}

// selected checks the filter of an operation that can change every job of the queue, and returns the jobs that exist now: an
// operation must end although new jobs arrive. The filter's status must be one of those given. If there is one, it is the default.
func (q *Queue) selected(ctx context.Context, call string, f Filter, statuses ...Status) (l *listing.Filter, from *listing.Place, now time.Time, err error) {
	allowed := f.Status == ""
	for _, s := range statuses {
		allowed = allowed || f.Status == s
	}
	if !allowed {
		return nil, nil, now, &PayloadError{Task: payload.Storable(f.Task, 100), Field: "Status", Reason: fmt.Sprintf("%s jobs cannot be changed in this way", f.Status), call: call}
	}
	if f.isEmpty() {
		return nil, nil, now, &PayloadError{Field: "filter", Reason: "it is empty and would select every job", call: call}
	}
	if len(statuses) == 1 {
		f.Status = statuses[0]
	}
	if l, from, err = f.listing(!slices.Contains(statuses, StatusSucceeded)); err != nil {
		return nil, nil, now, err
	}
	if now, err = q.clock(ctx); err != nil {
		return nil, nil, now, fmt.Errorf("rebase: %s: %w", call, err)
	}
	if l.CreatedBefore.IsZero() || l.CreatedBefore.After(now) {
		l.CreatedBefore = now
	}
	return l, from, now, nil
}

// redriveSQL makes the locked jobs pending again. It leaves out a job whose key is taken, by an unfinished job
// (jobs_key) or by an earlier one of them. Jobs with keys are updated in the order of the keys, as enqueues insert them, so
// that two transactions do not wait for each other. The update selects by id; see retrySQL. Each subquery can use only one
// index: with old statistics, jobs_dead and jobs_key seem empty, and a join would read all their entries for each job.
const redriveSQL = `
with u as materialized (
  select distinct on (x.task, x.key) x.id
  from unnest(` + listing.Locked + `) with ordinality i (id, ord)
  cross join lateral (
    select p.id, p.task, p.key_hash, coalesce(p.key_hash, int8send(p.id)) as key
    from rebase.jobs p
    where p.id = i.id
    limit 1
  ) x
  where (
    select k.id from rebase.jobs k
    where k.task = x.task and k.key_hash = x.key_hash and k.finished_at is null and k.key_hash is not null
  ) is null
  order by x.task, x.key, i.ord
), w as (
  update rebase.jobs j
  set status = 'pending', dead = false, fence = 0, attempts = 0, crashes = 0, setbacks = 0, run_at = now(), finished_at = null,
    started_at = null, locked_until = null, updated_at = now()
  from u
  where j.id = u.id
  returning j.task
), asked as materialized (
  select rebase.wake(t.task, $1::int) as answer
  from (select w.task from w group by w.task) t
)
select count(*), (select count(asked.answer) from asked) from w`

// Redrive makes dead letters pending again, as Retry does with a single job, and returns their number. It takes the
// oldest dead letters that the filter selects, at most limit. If limit is zero or negative, there is no limit. An
// empty filter selects all dead letters.
//
// If the filter's Status is StatusCancelled, Redrive takes cancelled jobs instead. It changes them in the order of their
// ids, so that Sequence and After keep their order. With Family, it changes the newest first, so that parents wait for their
// children. Any Status other than these two is a *PayloadError.
//
// Redrive takes only jobs that had ended before it began, and each of them once. It skips a job if an unfinished job
// has its idempotency key, or if another transaction keeps the row or the key locked; see CancelAll. If the database
// refuses to change a job, the others are still redriven, and the error names the job. If ctx ends, committed changes
// remain.
func (q *Queue) Redrive(ctx context.Context, f Filter, limit int) (n int, err error) {
	if f.Status = cmp.Or(f.Status, StatusFailed); f.Status != StatusFailed && f.Status != StatusCancelled {
		return 0, &PayloadError{Task: payload.Storable(f.Task, 100), Field: "Status", Reason: fmt.Sprintf("only failed and cancelled jobs can be redriven, not %s ones", payload.Storable(string(f.Status), 40)), call: "redrive"}
	}
	l, from, err := f.listing(false)
	if err != nil {
		return 0, err
	}
	now, err := q.clock(ctx)
	if err != nil {
		return 0, fmt.Errorf("rebase: redrive: %w", err)
	}
	if l.FinishedBefore.IsZero() || l.FinishedBefore.After(now) {
		l.FinishedBefore = now // otherwise the listing would reach jobs that fail again in the meantime
	}
	if f.Limit > 0 && (limit <= 0 || f.Limit < limit) {
		limit = f.Limit
	}
	b := &bulk{q: q, call: "redrive", changes: `j.finished_at is not null`, sql: redriveSQL, args: []any{int32(q.notify)}, after: q.Wake, limit: limit}
	if f.Status == StatusCancelled { // the order of their ends is that of CancelAll
		b.sort = func(ids []int64) {
			if slices.Sort(ids); f.Family != 0 {
				slices.Reverse(ids)
			}
		}
	}
	if b.also, err = q.reopen(ctx, listing.Locked); err != nil {
		return 0, fmt.Errorf("rebase: redrive: %w", err)
	}
	return b.all(ctx, l, from)
}

// keyedSQL selects those of the locked jobs that are waiting and have keys. It relies on the primary key.
const keyedSQL = `
select x.id
from rebase.jobs x
where x.id = any(` + listing.Locked + `) and x.status = 'pending' and x.key_hash is not null
offset 0`

// cancelAllSQL does the same as the function rebase.cancel, and calls it for the few waiting jobs with keys, which may have replacements.
const cancelAllSQL = `
with keyed as materialized (
  select c.done
  from (` + keyedSQL + `) k
  cross join lateral rebase.cancel(k.id, $1::text, $2::int) c
), old as materialized (
  select x.id, x.status
  from unnest(` + listing.Locked + `) i (id)
  cross join lateral (select p.id, p.status, p.key_hash from rebase.jobs p where p.id = i.id limit 1) x
  where x.status = 'running' or x.status = 'pending' and x.key_hash is null
), w as (
  update rebase.jobs j
  set status = 'cancelled', fence = 0, finished_at = now(), updated_at = now(), locked_until = null,
    last_error = coalesce(nullif($1::text, ''), j.last_error),
    history = ` + schema.History + ` ||
      jsonb_build_object('attempt', j.attempts, 'run', j.runs, 'started_at', j.started_at, 'ended_at', now(),
        'worker', j.locked_by, 'outcome', 'cancelled', 'error', left($1::text, 500))
  from old
  where j.id = old.id and j.finished_at is null
  returning j.id
), told as materialized (
  select pg_notify('` + pg.Channel + `', 'c:' || w.id) as answer
  from w
  join old on old.id = w.id
  where old.status = 'running' and $2::int <> 2
)
select count(*) + (select count(*) from keyed where keyed.done), (select count(told.answer) from told) from w`

// CancelAll cancels the unfinished jobs that the filter selects, as Cancel does with a single job, and returns their
// number. It cancels at most f.Limit jobs, or all of them if f.Limit is zero. Count returns a preview. An empty filter
// is a *PayloadError.
//
// The filter applies to the fields that a job has after all enqueues with Replace. If such an enqueue waits for a running
// job, CancelAll cancels both, provided that the filter selects the enqueue's Lane and Meta. A filter by status, error,
// payload, family or sequence, or by ids alone, selects only the running job, unless it also has an IdempotencyKey.
//
// CancelAll takes only jobs that existed when it began. It returns to jobs that another transaction has locked, and logs
// a warning if some stay locked for a second. With Family, it also leaves the descendants of such a job. If the
// database refuses to change a job, the others are still cancelled, and the error names the job. Each commit covers at
// most 500 jobs. If ctx ends, committed changes remain.
func (q *Queue) CancelAll(ctx context.Context, f Filter, reason string) (int, error) {
	l, from, _, err := q.selected(ctx, "cancel", f, StatusPending, StatusRunning)
	if err != nil {
		return 0, err
	}
	after := func() {
		q.eachRun(func(r *run) { r.recorder.Renew.Now() }) // which finds the cancelled jobs
		q.ended()
	}
	b := &bulk{q: q, call: "cancel", changes: `j.finished_at is null`, ends: true,
		sql: cancelAllSQL, args: []any{payload.Storable(reason, 4000), int32(q.notify)}, after: after, limit: f.Limit}
	return b.all(ctx, l, from)
}

// cancelKeyedSQL cancels the jobs of keyedSQL. A deletion begins with it, because only a cancellation drops
// replacements that no worker has taken over.
const cancelKeyedSQL = `
select count(c.done)
from (` + keyedSQL + `) k
cross join lateral rebase.cancel(k.id, '', 2) c`

const deleteAllSQL = `
with w as (
  delete from rebase.jobs j
  where j.id = any(` + listing.Locked + `) and j.status <> 'running'
  returning j.id
)
select count(*), 0 from w`

// DeleteAll deletes the jobs that the filter selects, except running jobs. Otherwise it works like CancelAll.
func (q *Queue) DeleteAll(ctx context.Context, f Filter) (int, error) {
	l, from, _, err := q.selected(ctx, "delete", f, StatusPending, StatusSucceeded, StatusFailed, StatusCancelled)
	if err != nil {
		return 0, err
	}
	b := &bulk{q: q, call: "delete", changes: `j.status <> 'running'`, deletes: true, ends: true, sql: deleteAllSQL, after: q.ended, limit: f.Limit}
	return b.all(ctx, l, from)
}

// runNowSQL leaves out jobs whose status has changed since $1: a job that fails again must not run again immediately.
const runNowSQL = `
with w as (
  update rebase.jobs j
  set run_at = now()
  where j.id = any(` + listing.Locked + `) and j.run_at > now() and j.updated_at <= $1::timestamptz
  returning j.task
), asked as materialized (
  select rebase.wake(t.task, $2::int) as answer
  from (select w.task from w group by w.task) t
)
select count(*), (select count(asked.answer) from asked) from w`

// dueSQL counts the jobs that runNowSQL has made due. A trigger has parked those again that wait for Sequence or After.
const dueSQL = `select count(*) from rebase.jobs j where j.id = any(` + listing.Locked + `) and j.run_at = now()`

// RunNow makes the pending jobs that the filter selects due immediately, even if they wait for their Children, and
// wakes the workers. It does not start a job that is parked for Sequence or After. It returns the number of jobs that
// it has made due. A later enqueue with Debounce postpones a job again if it has not started.
// In other respects, RunNow works like CancelAll.
func (q *Queue) RunNow(ctx context.Context, f Filter) (int, error) {
	l, from, now, err := q.selected(ctx, "run now", f, StatusPending)
	if err != nil {
		return 0, err
	}
	b := &bulk{q: q, call: "run now", changes: `j.run_at > now()`, sql: runNowSQL, args: []any{now, int32(q.notify)}, count: dueSQL, after: q.Wake, limit: f.Limit}
	return b.all(ctx, l, from)
}
