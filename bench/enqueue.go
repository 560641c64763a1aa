package main

// Single enqueues from 1 to 64 callers, with a connection for each. They are measured without a worker, and with an idle
// worker that they wake and that then runs the jobs. A plain INSERT and a plain pg_notify are measured for comparison:
// NOTIFY serialises the commits of the whole cluster, and the results show its cost for each system.
//
// Concurrent calls of rebase share their commits. So enqueue.tx also measures each call in a transaction of the caller.

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rebasejobs/rebase/bench/internal/systems"
)

const enqueueFor = 3 * time.Second

var enqueueConns = []int{1, 4, 16, 64}

var enqueue = &scenario{
	name:    "enqueue",
	about:   "single enqueues for 3 s from 1 to 64 callers, which share commits in rebase; .asleep: with one idle worker",
	asks:    "How fast one at a time, and what does waking workers cost?",
	systems: append([]*systems.System{systems.PlainInsert, systems.PlainNotify}, systems.Queues...),
	run: func(ctx context.Context, t *trial) error {
		for _, asleep := range []bool{false, true} {
			for _, conns := range enqueueConns {
				rate, err := t.enqueueRate(ctx, single, conns, asleep)
				if err != nil {
					return err
				}
				part := fmt.Sprint(conns)
				if asleep {
					part += ".asleep"
				}
				t.measured(part, rate, "jobs/s")
			}
		}
		return nil
	},
}

var enqueueTx = &scenario{
	name:    "enqueue.tx",
	about:   "transactions of the caller with one enqueue each, for 3 s on 16 connections",
	asks:    "And if each job has the application's own transaction?",
	systems: systems.Queues,
	run: func(ctx context.Context, t *trial) error {
		rate, err := t.enqueueRate(ctx, inTransaction, 16, false)
		if err == nil {
			t.measured("", rate, "jobs/s")
		}
		return err
	},
}

// An enqueuer enqueues one job.
type enqueuer func(context.Context) error

func single(c systems.Client) enqueuer {
	return func(ctx context.Context) error { return c.Enqueue(ctx, 0) }
}

func inTransaction(c systems.Client) enqueuer { return c.(systems.Application).EnqueueTx }

// openEmpty empties the tables, and returns a client with a new pool.
func (t *trial) openEmpty(ctx context.Context, conns int) (systems.Client, error) {
	if err := t.db.Empty(ctx); err != nil {
		return nil, err
	}
	if err := t.db.Settle(ctx); err != nil {
		return nil, err
	}
	return t.system.Open(ctx, t.db.URL, conns)
}

func (t *trial) enqueueTime() time.Duration {
	return max(time.Duration(float64(enqueueFor)*min(t.scale(), 1)), 100*time.Millisecond)
}

func (t *trial) enqueueRate(ctx context.Context, how func(systems.Client) enqueuer, conns int, asleep bool) (rate float64, err error) {
	c, err := t.openEmpty(ctx, conns)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	if asleep {
		stop, err := t.asleep(ctx)
		if err != nil {
			return 0, err
		}
		defer func() {
			if stopErr := stop(); err == nil {
				err = stopErr
			}
		}()
	}
	limit := t.enqueueTime()
	// This call is not measured. Each connection prepares its statement, and the server chooses the final plan only after
	// five executions.
	if _, err := enqueueFrom(ctx, how(c), conns, limit/5); err != nil {
		return 0, err
	}
	return enqueueFrom(ctx, how(c), conns, limit)
}

// asleep starts a worker and waits until it is idle.
func (t *trial) asleep(ctx context.Context) (stop func() error, err error) {
	stop, err = t.db.Work(ctx, systems.Worker{Slots: 5}, func(int64) {})
	if err == nil {
		// No system reports that its worker is idle, but all are after this time.
		time.Sleep(time.Second)
	}
	return stop, err
}

// enqueueFrom lets the callers enqueue until the time limit, and returns the rate.
func enqueueFrom(ctx context.Context, enqueue enqueuer, callers int, limit time.Duration) (float64, error) {
	var done atomic.Int64
	errs := make([]error, callers)
	var all sync.WaitGroup
	start := time.Now()
	for i := range callers {
		all.Go(func() {
			for time.Since(start) < limit && errs[i] == nil {
				errs[i] = enqueue(ctx)
				done.Add(1)
			}
		})
	}
	all.Wait()
	took := time.Since(start)
	for _, err := range errs {
		if err != nil {
			return 0, err
		}
	}
	return float64(done.Load()) / took.Seconds(), nil
}
