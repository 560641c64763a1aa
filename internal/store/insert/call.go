package insert

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/pg"
)

// All calls take their keys in one order, so they cannot deadlock: first the rows of rebase.keys in one statement, then
// the entries of jobs_key in one statement, both in keyOrder. rebase.enqueue_many keeps the same order.

// A sender sends the statements of one call.
type sender struct {
	db     pg.Querier
	notify int32 // the NotifyMode
}

// InTx inserts the jobs in the caller's transaction. A parent must precede its children. notify is the NotifyMode.
func InTx(ctx context.Context, tx pg.Querier, jobs []*Job, notify int32) error {
	err := sender{tx, notify}.enqueueOrUndo(ctx, jobs)
	if err == nil {
		err = pg.Run(ctx, tx, findDuplicates(jobs)...)
	}
	return Error(tx.Translates(), err)
}

// Commit is InTx in a transaction of its own. When the insert has returned, the jobs are in the table. If reading the
// ids of duplicates fails after that, the ids stay 0, and the insert must not be repeated.
func Commit(ctx context.Context, pool pg.Pool, jobs []*Job, notify int32) (err error) {
	for range 10 { // the default isolation of the role may be REPEATABLE READ
		err = commit(ctx, pool, jobs, notify)
		if code := pg.SQLState(err); code != "40001" && code != "40P01" { // serialization_failure, deadlock_detected
			break
		}
		for _, j := range jobs {
			j.ID = 0
			j.Duplicate = false
		}
	}
	return Error(pool.Schema, err)
}

// begin starts a transaction that a pooler sends to the primary. Some poolers send a bare select to a replica.
const begin = `begin isolation level read committed read write`

func commit(ctx context.Context, pool pg.Pool, jobs []*Job, notify int32) (err error) {
	if j := jobs[0]; len(jobs) == 1 && j.needsSteps() && !j.parked {
		return commitOne(ctx, pool, j, notify)
	}
	if slices.ContainsFunc(jobs, func(j *Job) bool { return j.needsSteps() || j.isLinked() || j.after != nil }) {
		err = pool.InTx(ctx, pgx.TxOptions{BeginQuery: begin}, func(tx pg.Tx) error {
			return sender{tx, notify}.enqueue(ctx, jobs)
		})
	} else {
		err = sender{pool, notify}.insert(ctx, jobs)
	}
	if all := findDuplicates(jobs); all != nil && err == nil {
		_ = pool.Trip(ctx, all...)
	}
	return err
}

// enqueue makes the jobs and finds out which are duplicates. The ids of duplicates are still 0.
func (s sender) enqueue(ctx context.Context, jobs []*Job) error {
	if j := jobs[0]; len(jobs) == 1 && j.holdsKey() && !j.parked {
		return pg.Run(ctx, s.db, holdOneTx.one(j, s.notify))
	}
	if err := s.checkParents(ctx, jobs); err != nil {
		return err
	}
	if err := s.checkAfter(ctx, jobs); err != nil {
		return err
	}
	if err := s.hold(ctx, where(jobs, (*Job).holdsKey)); err != nil {
		return err
	}
	taken := where(jobs, func(j *Job) bool { return j.holdsKey() && !j.Duplicate })
	insert := s.insert
	if slices.ContainsFunc(jobs, (*Job).isChild) {
		insert = s.insertFamilies
	}
	if err := insert(ctx, jobs); err != nil {
		return err
	}
	if err := s.touch(ctx, taken); err != nil {
		return err
	}
	return s.replace(ctx, where(jobs, func(j *Job) bool { return j.Duplicate && j.replaces }))
}

// A ReferenceError means that an option names a job that does not fit. No job of the call was inserted.
type ReferenceError struct {
	Index         int // of the job with the option
	Field, Reason string
}

func (e *ReferenceError) Error() string { return e.Field + ": " + e.Reason }

// checkNamed checks the ids that an option such as Parent or After names. named returns these ids for one job, and sql
// returns those of all ids that are valid. For the first invalid id, checkNamed returns a *ReferenceError with the fault.
func (s sender) checkNamed(ctx context.Context, jobs []*Job, sql, option, fault string, named func(*Job) []int64) error {
	var all []int64
	for _, j := range jobs {
		all = append(all, named(j)...)
	}
	if all == nil {
		return nil
	}
	slices.Sort(all)
	found, err := s.sortedIDs(ctx, sql, slices.Compact(all))
	if err != nil {
		return err
	}
	for i, j := range jobs {
		for _, id := range named(j) {
			if _, ok := slices.BinarySearch(found, id); !ok {
				return &ReferenceError{i, option, fmt.Sprintf("job %d %s", id, fault)}
			}
		}
	}
	return nil
}

func (s sender) sortedIDs(ctx context.Context, sql string, arg any) (ids []int64, err error) {
	err = pg.Run(ctx, s.db, pg.Statement{SQL: sql, Args: []any{arg}, Rows: pg.Column(&ids)})
	slices.Sort(ids)
	return ids, err
}

// where returns the jobs that match.
func where(jobs []*Job, match func(*Job) bool) (some []*Job) {
	for _, j := range jobs {
		if match(j) {
			some = append(some, j)
		}
	}
	return some
}

// Error returns the error of an enqueue, or nil.
func Error(s pg.Schema, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("rebase: enqueue: %w", s.AdviseCaller(err))
}
