package rebasetest

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/pg"
)

// These functions find enqueued jobs in the test's transaction. If a payload cannot be decoded, the test fails. If no
// job matches, the failure lists the jobs that exist.

// TB contains the methods of *testing.T, *testing.B and *testing.F that the functions of this package use.
type TB interface {
	Helper()
	Context() context.Context
	// Fatalf must not return.
	Fatalf(format string, args ...any)
}

// Enqueued returns the task's jobs that the transaction sees, in the order in which they were
// enqueued. It includes jobs that have ended.
func Enqueued[T any](t TB, tx pgx.Tx, task rebase.Task[T]) []*rebase.Job {
	t.Helper()
	all := jobs(t, own(tx), string(task))
	if len(all) == 0 {
		warnWithoutIn(t, tx)
	}
	return all
}

// Payloads returns the payloads of the jobs that [Enqueued] returns:
//
//	require.Equal(t, []Welcome{{"ada@example.org"}}, rebasetest.Payloads(t, tx, SendWelcome))
func Payloads[T any](t TB, tx pgx.Tx, task rebase.Task[T]) []T {
	t.Helper()
	payloads := []T{}
	for _, job := range Enqueued(t, tx, task) {
		payloads = append(payloads, decode[T](t, job))
	}
	return payloads
}

// RequireEnqueued returns the task's first job whose payload satisfies all match functions. It returns a job that has
// ended only if no unfinished job matches. If no job matches, it fails the test and lists the enqueued jobs.
func RequireEnqueued[T any](t TB, tx pgx.Tx, task rebase.Task[T], match ...func(payload T) bool) *rebase.Job {
	t.Helper()
	db := own(tx)
	all := jobs(t, db, string(task))
	found := matching(t, all, match)
	for _, job := range found {
		if job.FinishedAt == nil {
			return job
		}
	}
	if len(found) > 0 {
		return found[0]
	}
	if len(all) > 0 {
		t.Fatalf("rebasetest: no job of task %q matches; there %s:%s", task, areJobs(len(all)), list(t, db, all))
	}
	t.Fatalf("rebasetest: no job of task %q is enqueued; %s", task, others(t, db, string(task)))
	return nil
}

// RequireNotEnqueued fails the test if the task has a job whose payload satisfies all match functions. Without match
// functions, it fails if the task has any job. Jobs that have ended also count. If the queue's schema is not "rebase",
// pass the result of [In].
func RequireNotEnqueued[T any](t TB, tx pgx.Tx, task rebase.Task[T], match ...func(payload T) bool) {
	t.Helper()
	db := own(tx)
	if found := matching(t, Enqueued(t, tx, task), match); len(found) > 0 {
		t.Fatalf("rebasetest: task %q must not have such a job, but there %s:%s", task, areJobs(len(found)), list(t, db, found))
	}
}

func jobs(t TB, tx pg.Tx, task string) []*rebase.Job {
	t.Helper()
	all, err := jobsTx(t.Context(), tx, task)
	if err != nil {
		t.Fatalf("rebasetest: list the jobs of task %q: %v%s", task, err, whichQueue(t, tx.Raw, tx.Schema))
	}
	return all
}

func matching[T any](t TB, all []*rebase.Job, match []func(T) bool) (found []*rebase.Job) {
	t.Helper()
	for _, job := range all {
		if len(match) == 0 || accepted(decode[T](t, job), match) {
			found = append(found, job)
		}
	}
	return found
}

func accepted[T any](payload T, match []func(T) bool) bool {
	for _, m := range match {
		if !m(payload) {
			return false
		}
	}
	return true
}

// decode decodes the payload as the task's handler would.
func decode[T any](t TB, job *rebase.Job) (v T) {
	t.Helper()
	if err := payload.Decode(job.Payload, &v); err != nil {
		t.Fatalf("rebasetest: the payload of job %d of task %q is not a %T: %v: %s", job.ID, job.Task, v, errors.Unwrap(err), short(job.Payload))
	}
	return v
}

func areJobs(n int) string {
	if n == 1 {
		return "is 1"
	}
	return fmt.Sprintf("are %d", n)
}
