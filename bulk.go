package rebase

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/store/bulk"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// The operations that change all jobs of a Filter. This file checks their arguments, and internal/store/bulk runs them.

// bulk returns the configuration of an operation that changes at most limit jobs.
func (q *Queue) bulk(limit int, afterCommit func()) bulk.Config {
	return bulk.Config{Pool: q.pool, Log: q.log, Notify: int32(q.notify), Replace: q.replacements().Selected, Limit: limit, AfterCommit: afterCommit}
}

// selected checks the filter of an operation that can change every job of the queue, and returns the jobs that exist
// now: an operation must end although new jobs arrive. The filter's status must be one of those given. If there is one,
// it is the default.
func (q *Queue) selected(ctx context.Context, call string, f Filter, statuses ...Status) (l *listing.Filter, from *listing.Place, now time.Time, err error) {
	if f.Status != "" && !slices.Contains(statuses, f.Status) {
		reason := fmt.Sprintf("%s jobs cannot be changed in this way", f.Status)
		return nil, nil, now, &PayloadError{Task: payload.Storable(f.Task, 100), Field: "Status", Reason: reason, call: call}
	}
	if f.isEmpty() {
		return nil, nil, now, &PayloadError{Field: "filter", Reason: "it is empty and would select every job", call: call}
	}
	if len(statuses) == 1 {
		f.Status = statuses[0]
	}
	if l, from, err = q.listing(ctx, &f, !slices.Contains(statuses, StatusSucceeded)); err != nil {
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

// Redrive makes dead letters pending again, as Retry does with a single job, and returns their number. An empty filter
// selects all dead letters, unlike in CancelAll; so does a filter whose IDs are nil. Redrive takes the oldest ones, at
// most limit or f.Limit, whichever is smaller. A limit that is zero or negative does not apply.
//
// If the filter's Status is StatusCancelled, Redrive takes cancelled jobs instead. Any Status other than these two is a
// *PayloadError.
//
// Parents follow the other jobs, so that they wait for their children again. Cancelled jobs with Sequence or After, and
// dead letters that have left their sequences, come last, in the order of their ids. A limit takes the first jobs of
// this order.
//
// Of the selected jobs with one idempotency key, a call takes only the job with the smallest id. The others stay, and
// so do the selected jobs that would wait for them. Call Redrive again when that job has ended. If jobs have keys, the
// database searches the whole selection for older ones, even with a limit. If that takes more than half of the time
// until the deadline of ctx, Redrive logs a warning, and takes the jobs of a key in the order in which they ended. It
// does not check whether a newer job with the key has succeeded.
//
// Redrive takes only jobs that had ended before it began, and each of them once. It skips a job if an unfinished job
// has its idempotency key, or if another transaction keeps the row or the key locked; see CancelAll. If the database
// rejects the change of a job, the others are still redriven, and the error names the job. A locked or rejected job
// also holds back the selected jobs that would wait for it. Redrive logs a warning with the reason for each of the
// first 100 jobs that it leaves. If ctx ends, committed changes remain.
func (q *Queue) Redrive(ctx context.Context, f Filter, limit int) (n int, err error) {
	f.Status = cmp.Or(f.Status, StatusFailed)
	if f.Status != StatusFailed && f.Status != StatusCancelled {
		reason := fmt.Sprintf("only failed and cancelled jobs can be redriven, not %s ones", payload.Storable(string(f.Status), 40))
		return 0, &PayloadError{Task: payload.Storable(f.Task, 100), Field: "Status", Reason: reason, call: "redrive"}
	}
	l, from, err := q.listing(ctx, &f, false)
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
	if f.Limit > 0 && limit > 0 {
		limit = min(limit, f.Limit)
	} else {
		limit = max(limit, f.Limit)
	}
	access, err := schema.AccessOf(ctx, q.pool)
	if err != nil {
		return 0, fmt.Errorf("rebase: redrive: %w", err)
	}
	return bulk.Redrive(q.bulk(limit, q.Wake), q.reopen(access, listing.Locked)).Run(ctx, l, from)
}

// CancelAll cancels the unfinished jobs that the filter selects, as Cancel does with a single job, and returns their
// number. It cancels at most f.Limit jobs, or all of them if f.Limit is zero. Count returns a preview. An empty filter
// is a *PayloadError.
//
// The filter applies to the fields that a job has after all enqueues with Replace. If such an enqueue waits for a
// running job, CancelAll cancels both, provided that the filter selects the enqueue's Lane and Meta. A filter by
// status, error, payload, family, sequence or wait, or by ids alone, selects only the running job, unless it also has
// an IdempotencyKey.
//
// CancelAll ends each job before the jobs that it waits for, so it releases none of the selected jobs: a sequence ends
// from its last job, and a parent ends before its children. Such jobs follow all others, and change only after
// CancelAll has listed all jobs. A Limit takes the first jobs of this order. Among the jobs that it takes, running
// ones end last, so that their slots start no other. The exception is a running parent, which must precede its
// children: its slot can start one selected job for each 500.
//
// CancelAll takes only jobs that existed when it began. It returns to jobs that another transaction has locked, and
// logs a warning if some stay locked for a second. If the database rejects the change of a job, CancelAll continues,
// and the error names the job. In both cases, the jobs that such a job waits for also stay. Each commit covers at most
// 500 jobs. If ctx ends, committed changes remain.
func (q *Queue) CancelAll(ctx context.Context, f Filter, reason string) (int, error) {
	l, from, _, err := q.selected(ctx, "cancel", f, StatusPending, StatusRunning)
	if err != nil {
		return 0, err
	}
	after := func() {
		q.eachRun(func(r *run) { r.recorder.Renew.Now() }) // which finds the cancelled jobs
		q.ended()
	}
	return bulk.Cancel(q.bulk(f.Limit, after), payload.Storable(reason, 4000)).Run(ctx, l, from)
}

// DeleteAll deletes the jobs that the filter selects, except running jobs. Otherwise it works like CancelAll.
func (q *Queue) DeleteAll(ctx context.Context, f Filter) (int, error) {
	l, from, _, err := q.selected(ctx, "delete", f, StatusPending, StatusSucceeded, StatusFailed, StatusCancelled)
	if err != nil {
		return 0, err
	}
	return bulk.Delete(q.bulk(f.Limit, q.ended)).Run(ctx, l, from)
}

// RunNow makes the pending jobs that the filter selects due immediately, even if they wait for their Children, and
// wakes the workers. It does not start a job that is parked for Sequence or After. It returns the number of jobs that
// it has made due. A later enqueue with Debounce postpones a job again if it has not started. After Restart, a job
// still waits for its old attempt.
// In other respects, RunNow works like CancelAll.
func (q *Queue) RunNow(ctx context.Context, f Filter) (int, error) {
	l, from, now, err := q.selected(ctx, "run now", f, StatusPending)
	if err != nil {
		return 0, err
	}
	return bulk.RunNow(q.bulk(f.Limit, q.Wake), now).Run(ctx, l, from)
}
