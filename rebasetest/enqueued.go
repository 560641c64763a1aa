package rebasetest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/follow"
)

// These functions find jobs and their output. If a payload cannot be decoded, the test fails.
// If no job matches, the failure lists the jobs that exist.

// TB contains the methods of *testing.T, *testing.B and *testing.F that the functions of this package use.
type TB interface {
	Helper()
	Context() context.Context
	// Fatalf must not return.
	Fatalf(format string, args ...any)
}

// Enqueued returns the task's jobs that db sees, in the order in which they were enqueued. It includes jobs that have
// ended.
func Enqueued[T any](t TB, db DB, task rebase.Task[T]) []*rebase.Job {
	t.Helper()
	d := open(t, db, nil)
	all := jobs(t, d, string(task))
	if len(all) == 0 {
		warnWithoutIn(t, d)
	}
	return all
}

// Payloads returns the payloads of the jobs that [Enqueued] returns:
//
//	require.Equal(t, []Welcome{{"ada@example.org"}}, rebasetest.Payloads(t, pool, SendWelcome))
func Payloads[T any](t TB, db DB, task rebase.Task[T]) []T {
	t.Helper()
	payloads := []T{}
	for _, job := range Enqueued(t, db, task) {
		payloads = append(payloads, decode[T](t, job))
	}
	return payloads
}

// RequireEnqueued returns the task's first job whose payload satisfies all match functions. It returns a job that has
// ended only if no unfinished job matches. If no job matches, it fails the test and lists the enqueued jobs.
func RequireEnqueued[T any](t TB, db DB, task rebase.Task[T], match ...func(payload T) bool) *rebase.Job {
	t.Helper()
	d := open(t, db, nil)
	all := jobs(t, d, string(task))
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
		t.Fatalf("rebasetest: no job of task %q matches; there %s:%s", task, areJobs(len(all)), list(t, d, all))
	}
	t.Fatalf("rebasetest: no job of task %q is enqueued; %s", task, others(t, d, string(task)))
	return nil
}

// RequireNotEnqueued fails the test if the task has a job whose payload satisfies all match functions. Without match
// functions, it fails if the task has any job. Jobs that have ended also count. If the queue's schema is not "rebase",
// pass the result of [In].
func RequireNotEnqueued[T any](t TB, db DB, task rebase.Task[T], match ...func(payload T) bool) {
	t.Helper()
	d := open(t, db, nil)
	if found := matching(t, Enqueued(t, db, task), match); len(found) > 0 {
		t.Fatalf("rebasetest: task %q must not have such a job, but there %s:%s", task, areJobs(len(found)), list(t, d, found))
	}
}

// jobs returns the task's jobs in the order of their ids, with the fields of their replacements.
func jobs(t TB, db database, task string) (all []*rebase.Job) {
	t.Helper()
	err := db.read(t.Context(), func(tx pg.Tx) (err error) {
		if err = applyReplacements(t.Context(), tx, task); err == nil {
			all, err = readJobs(t.Context(), tx, `j.task = $1 order by j.id`, task)
		}
		return err
	})
	if err != nil {
		t.Fatalf("rebasetest: list the jobs of task %q: %v%s", task, err, whichQueue(t, db))
	}
	return all
}

func matching[T any](t TB, all []*rebase.Job, match []func(T) bool) (found []*rebase.Job) {
	t.Helper()
	if len(match) == 0 {
		return all
	}
	for _, job := range all {
		payload := decode[T](t, job)
		if !slices.ContainsFunc(match, func(accepts func(T) bool) bool { return !accepts(payload) }) {
			found = append(found, job)
		}
	}
	return found
}

// decode decodes the payload as the task's handler would.
func decode[T any](t TB, job *rebase.Job) (v T) {
	t.Helper()
	if err := payload.RefuseNull[T](job.Payload); err != nil && job.Slot.IsZero() {
		t.Fatalf("rebasetest: the payload of job %d of task %q: %v", job.ID, job.Task, err)
	}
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

// Output returns the text that the job with the id has written with Job.Output, in all its runs. If db sees no such
// job, Output fails the test.
func Output(t TB, db DB, id int64) string {
	t.Helper()
	d := open(t, db, nil)
	var text strings.Builder
	for cursor := (follow.Cursor{Job: id}); ; {
		pages, err := follow.Read(d.queue.ReadWith(t.Context(), d.reader()), d.queue, cursor)
		if err != nil {
			t.Fatalf("rebasetest: read the output of job %d: %v%s", id, err, whichQueue(t, d))
		}
		if !pages[0].Exists {
			t.Fatalf("rebasetest: %v sees no job %d%s", d, id, whichQueue(t, d))
		}
		for _, p := range pages[0].Pieces {
			text.WriteString(p.Text)
			cursor.N = p.N
		}
		if !pages[0].More {
			return text.String()
		}
	}
}
