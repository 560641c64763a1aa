//go:build unix

// Families under a retention of one second. A "project" starts a quick child and a sleeping one, often dies while the second
// sleeps, and reads their outcomes late. A "patrol" calls a child in each round, and forgets its steps like an endless job.
// Operators redrive parents and children, but never cancel or delete them. retention.sql has the rules.

package mixed

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/examples/patterns"
	"github.com/rebasejobs/rebase/internal/test/child"
)

const (
	project rebase.Task[payload]             = "project"
	patrol  rebase.Task[payload]             = "patrol"
	errand  rebase.Workflow[errandPlan, int] = "errand"
)

const (
	outlast      = 3 * time.Second // longer than the retention, and than the usual time until the next sweep
	patrolRounds = 3               // a run must end with an empty queue
)

type errandPlan struct {
	Sleep    time.Duration
	Failures int // in percent of its runs
}

func handleRetained(w *rebase.Worker, q *rebase.Queue, pool *pgxpool.Pool) {
	h := parents{q, pool}
	project.Handle(w, h.project, tireless)
	patrol.Handle(w, h.patrol, tireless)
	errand.Handle(w, handleErrand, tireless)
}

func handleErrand(ctx context.Context, j *rebase.Job, p errandPlan) (int, error) {
	if rand.IntN(100) < p.Failures {
		return 0, rebase.Permanent(errPlanned)
	}
	if p.Sleep == 0 {
		return 1, nil
	}
	return 1, j.Sleep(ctx, "sleep", p.Sleep)
}

// parents has the handlers of the tasks that start errands.
type parents struct {
	queue *rebase.Queue
	pool  *pgxpool.Pool
}

func (h parents) project(ctx context.Context, j *rebase.Job, _ payload) error {
	quick, err := errand.Start(ctx, j, "quick", errandPlan{Failures: 30}, nil)
	if err != nil {
		return err
	}
	sleeper, err := errand.Start(ctx, j, "sleeper", errandPlan{Sleep: 2 * outlast}, nil)
	if err != nil {
		return err
	}
	if rand.IntN(4) == 0 {
		return rebase.Permanent(errPlanned)
	}
	if err := j.Sleep(ctx, "rest", outlast); err != nil {
		return err
	}
	failed, err := h.await(ctx, j, quick)
	if err != nil {
		return err
	}
	if failed != nil {
		return rebase.Permanent(failed)
	}
	_, err = h.await(ctx, j, sleeper)
	return err
}

// patrol counts its rounds in Edits.
func (h parents) patrol(ctx context.Context, j *rebase.Job, p payload) error {
	if p.Edits == patrolRounds {
		return nil
	}
	first, err := errand.Start(ctx, j, "first", errandPlan{Failures: 30}, nil)
	if err != nil {
		return err
	}
	if _, err := errand.Call(ctx, j, "second", errandPlan{Sleep: outlast}, nil); err != nil {
		return err
	}
	if _, err := h.await(ctx, j, first); err != nil {
		return err
	}
	p.Edits++
	return patterns.Continue(ctx, h.queue, j, p)
}

const readingSQL = `insert into mixed.readings values ($1::bigint, $2::bigint, $3::text)`

// await records the outcome that the parent gets. It uses no step, because a redrive would then keep the failure.
func (h parents) await(ctx context.Context, j *rebase.Job, c rebase.Child[int]) (*rebase.StepError, error) {
	_, failed, err := c.Await(ctx, j)
	if err != nil {
		return nil, err
	}
	var failure *string
	if failed != nil {
		failure = &failed.Message
	}
	_, err = h.pool.Exec(ctx, readingSQL, j.ID, c.ID, failure)
	return failed, err
}

// sweep applies retention until ctx ends. A worker sweeps only when it starts and then hourly, so each turn runs a new one.
// The other tasks keep their longer retention: mixed.age adds an hour to the age of only these families.
func sweep(ctx context.Context, q *rebase.Queue, pool *pgxpool.Pool) {
	for child.Pause(ctx, time.Second+rand.N(4*time.Second)) == nil {
		w := rebase.NewWorker(q, &rebase.WorkerOptions{NoLockFile: true, Retention: rebase.Retention{Succeeded: time.Hour, Failed: time.Hour}})
		rebase.Handle(w, "no job has this task", handle, nil)
		turn, cancel := context.WithTimeout(ctx, 3*time.Second)
		if _, err := pool.Exec(turn, `select mixed.age()`); err == nil {
			_, _ = w.RunOnce(turn) // the faults explain any error
		}
		cancel()
	}
}

// driveProjects enqueues both kinds of parents. It redrives so rarely that retention deletes many dead letters first.
func (l *Load) driveProjects(ctx context.Context, r *rand.Rand) (string, error) {
	n := r.IntN(100)
	if n < 35 {
		task, p := project, payload{N: l.n.Add(1)}
		if n < 7 {
			task = patrol
		}
		return string(task), l.transact(ctx, r, func(tx pgx.Tx) error {
			_, err := task.EnqueueTx(ctx, rebase.New(l.producer, nil), tx, p, &rebase.EnqueueOptions{IdempotencyKey: fmt.Sprint(p.N)})
			return err
		})
	}
	if n < 50 {
		task := pick(r, string(project), string(errand))
		_, err := rebase.New(l.operator, nil).Redrive(ctx, rebase.Filter{Task: task}, 1)
		return "Redrive " + task, err
	}
	return "leave projects", nil
}
