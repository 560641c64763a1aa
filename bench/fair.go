package main

// Fairness: a worker with 10 slots runs 10,000 jobs of one task, of 1 ms each. When a tenth of them have run, a single job
// of a second task is enqueued. The result is the time from before this enqueue until the job starts. River uses a second
// queue with 10 more slots, because the jobs of a queue run in order. With a priority, it uses one queue with 10 slots.

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/rebasejobs/rebase/bench/internal/systems"
)

const (
	fairJobs  = 10_000
	fairSlots = 10
	fairLimit = 10 * time.Minute
)

var fair = &scenario{
	name:    "fair",
	about:   "one job of a second task behind 10,000 jobs of 1 ms, 10 slots: its wait",
	asks:    "Does one busy task keep another out?",
	systems: systems.Queues,
	run:     measureFairness,
}

var fairPriority = &scenario{
	name:    "fair.priority",
	about:   "the same, but the single job has a higher priority",
	asks:    "How soon does an urgent job begin in a busy worker?",
	systems: []*systems.System{systems.Rebase, systems.River},
	setup: func(_ context.Context, t *trial) error {
		c, err := t.db.Client.(systems.Prioritizer).WithPriority()
		if err != nil {
			return err
		}
		t.db.Client = c
		return nil
	},
	run: measureFairness,
}

func measureFairness(ctx context.Context, t *trial) error {
	s, ok := t.db.Client.(systems.Seconder)
	if !ok {
		return systems.ErrUnsupported
	}
	n := t.scaled(fairJobs)
	if err := t.db.Prepare(ctx, n, 0); err != nil {
		return err
	}
	wait, err := t.waitOfSecond(ctx, n, s)
	if err == nil {
		t.measured("", float64(wait)/float64(time.Millisecond), "ms")
	}
	return err
}

func (t *trial) waitOfSecond(ctx context.Context, n int, s systems.Seconder) (wait time.Duration, err error) {
	var handled atomic.Int64
	busy, begun := make(chan struct{}), make(chan time.Duration, 1)
	stop, err := t.db.Work(ctx, systems.Worker{Slots: fairSlots, Second: true}, func(sent int64) {
		if sent > 0 {
			begun <- time.Duration(time.Now().UnixNano() - sent)
			return
		}
		if handled.Add(1) == int64(n/10) {
			close(busy)
		}
		time.Sleep(time.Millisecond)
	})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, stop()) }()
	limit := time.After(fairLimit)
	for {
		select {
		case <-busy:
			busy = nil
			if err := s.EnqueueSecond(ctx, time.Now().UnixNano()); err != nil {
				return 0, err
			}
		case wait := <-begun:
			if handled.Load() >= int64(n) {
				return 0, errors.New("the first task was done before the second could begin")
			}
			return wait, nil
		case <-limit:
			return 0, errors.New("the second task's job did not begin")
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}
