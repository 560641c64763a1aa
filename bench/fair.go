package main

// Fairness: a worker with 10 slots runs 10,000 jobs of one task, of 1 ms each. When a tenth of them have run, 80 jobs of a
// second task are enqueued, each after the previous one has started. Between them, the backlog is refilled when half of it is
// gone. The result is the median time from before an enqueue until its job starts. River uses a second queue with 10 more
// slots, because the jobs of a queue run in order. With a priority, it uses one queue with 10 slots.

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rebasejobs/rebase/bench/internal/results"
	"github.com/rebasejobs/rebase/bench/internal/systems"
)

const (
	fairJobs    = 10_000
	fairSlots   = 10
	fairSamples = 80
	fairPause   = 10 * time.Millisecond // at most; a random pause keeps the enqueues from following the rhythm of the claims
	fairLimit   = 10 * time.Minute
)

var fair = &scenario{
	name:    "fair",
	about:   "80 single jobs of a second task behind 10,000 jobs of 1 ms, 10 slots: their median wait",
	asks:    "Does one busy task keep another out?",
	systems: systems.Queues,
	run:     measureFairness,
}

var fairPriority = &scenario{
	name:    "fair.priority",
	about:   "the same, but the single jobs have a higher priority",
	asks:    "How soon does an urgent job begin in a busy worker?",
	systems: []*systems.System{systems.Rebase, systems.River},
	setup: func(_ context.Context, t *trial) error {
		t.db.Client = t.db.Client.(systems.Prioritizer).WithPriority()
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
	waits, err := t.waitsOfSecond(ctx, n, s)
	if err == nil {
		t.measured("", results.Quantile(waits, 0.5), "ms")
	}
	return err
}

// waitsOfSecond returns the waits of the second task's jobs, in milliseconds. The first task has n jobs.
func (t *trial) waitsOfSecond(ctx context.Context, n int, s systems.Seconder) (waits []float64, err error) {
	var backlog atomic.Int64
	backlog.Store(int64(n))
	busy, begun := make(chan struct{}), make(chan time.Duration, 1)
	reportBusy := sync.OnceFunc(func() { close(busy) })
	stop, err := t.db.Work(ctx, systems.Worker{Slots: fairSlots, Second: true}, func(sent int64) {
		if sent > 0 {
			begun <- time.Duration(time.Now().UnixNano() - sent)
			return
		}
		if backlog.Add(-1) <= int64(n-n/10) {
			reportBusy()
		}
		time.Sleep(time.Millisecond)
	})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, stop()) }()
	ctx, cancel := context.WithTimeoutCause(ctx, fairLimit, errors.New("the second task's job did not begin"))
	defer cancel()
	select {
	case <-busy:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	for range fairSamples {
		if backlog.Load() < int64(n/2) {
			if err := t.db.Fill(ctx, n/2, 0); err != nil {
				return nil, err
			}
			backlog.Add(int64(n / 2))
		}
		time.Sleep(rand.N(fairPause))
		if err := s.EnqueueSecond(ctx, time.Now().UnixNano()); err != nil {
			return nil, err
		}
		select {
		case wait := <-begun:
			waits = append(waits, float64(wait)/float64(time.Millisecond))
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
		if backlog.Load() <= 0 {
			return nil, errors.New("the first task was done before the second could begin")
		}
	}
	return waits, nil
}
