//go:build unix

// The table and the worker that the parts about lanes share.

package fleet

import (
	"context"
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/child"
)

// fillLanes makes n jobs in an empty table; laneOf names the lane of each. The statistics are those
// of the full table, as after a while of use.
func (b *bench) fillLanes(ctx context.Context, n int, laneOf func(i int) string) error {
	if _, err := b.pool.Exec(ctx, "truncate rebase.jobs, rebase.claims"); err != nil {
		return err
	}
	items := make([]rebase.Item, 0, n)
	for i := range n {
		items = append(items, rebase.Item{Task: taskLaned, Options: &rebase.EnqueueOptions{Lane: laneOf(i), MaxAttempts: 10}})
	}
	for part := range slices.Chunk(items, 5000) {
		if _, err := b.q.EnqueueMany(ctx, part); err != nil {
			return err
		}
	}
	for _, sql := range []string{"vacuum analyze rebase.jobs", "checkpoint"} {
		if _, err := b.pool.Exec(ctx, sql); err != nil {
			return err
		}
	}
	return nil
}

// work runs a worker until stop is called.
func work(ctx context.Context, q *rebase.Queue, task string, slots int, h rebase.Handler) (stop func() error) {
	w := rebase.NewWorker(q, &rebase.WorkerOptions{Concurrency: slots})
	w.Register(task, h, nil)
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- w.Run(ctx) }()
	return func() error { cancel(); return <-done }
}

// drained waits until no job is unfinished.
func (b *bench) drained(ctx context.Context) error {
	for {
		var left bool
		err := b.pool.QueryRow(ctx, "select exists (select from rebase.jobs where finished_at is null)").Scan(&left)
		if err != nil || !left {
			return err
		}
		if err := child.Pause(ctx, time.Millisecond); err != nil {
			return err
		}
	}
}

// claims is how many claim statements there were in all, and how many jobs they brought.
func (b *bench) claims(ctx context.Context) (statements, jobs int64, err error) {
	s, err := b.q.Stats(ctx)
	if err != nil {
		return 0, 0, err
	}
	return s.Totals["claims"], s.Totals["claimed"], nil
}

// laneFleet starts n processes that begin with the full table at the same time.
func (b *bench) laneFleet(ctx context.Context, n int, c workerConfig) (*fleet, error) {
	if err := b.q.PauseTask(ctx, taskLaned); err != nil {
		return nil, err
	}
	f, err := b.fleet(ctx, n, c)
	if err != nil {
		return nil, err
	}
	if err := b.q.ResumeTask(ctx, taskLaned); err != nil {
		f.close()
		return nil, err
	}
	return f, nil
}
