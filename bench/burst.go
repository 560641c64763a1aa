package main

// Requests that call Enqueue on the application's pool, while commits are slow. Another goroutine runs the application's
// own query on that pool. commit_delay imitates a network disk or a synchronous standby.

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/rebasejobs/rebase/bench/internal/results"
	"github.com/rebasejobs/rebase/bench/internal/systems"
)

const (
	burstConns = 10
	burstDelay = 3 * time.Millisecond
)

var burstCallers = []int{1, 4, 8, 16, 200}

var burst = &scenario{
	name:    "burst",
	about:   "single enqueues for 3 s from 1 to 200 callers on 10 connections, commit_delay 3 ms; .query: median of the application's query",
	asks:    "Does a burst of enqueues take the pool from the application?",
	systems: systems.Queues,
	setup:   func(ctx context.Context, t *trial) error { return t.db.DelayCommits(ctx, burstDelay) },
	run: func(ctx context.Context, t *trial) error {
		for _, callers := range burstCallers {
			if err := t.burstOf(ctx, callers); err != nil {
				return err
			}
		}
		return nil
	},
}

func (t *trial) burstOf(ctx context.Context, callers int) error {
	c, err := t.openEmpty(ctx, burstConns)
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := enqueueFrom(ctx, single(c), callers, t.enqueueTime()/5); err != nil { // see enqueueRate
		return err
	}
	var times []time.Duration
	queried := make(chan error, 1)
	go func() {
		var err error
		for end := time.Now().Add(t.enqueueTime()); err == nil && time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
			began := time.Now()
			err = c.(systems.Application).Query(ctx)
			times = append(times, time.Since(began))
		}
		queried <- err
	}()
	rate, err := enqueueFrom(ctx, single(c), callers, t.enqueueTime())
	if err := cmp.Or(<-queried, err); err != nil {
		return err
	}
	t.measured(fmt.Sprint(callers), rate, "jobs/s")
	t.measured(fmt.Sprint(callers, ".query"), results.Quantile(inMilliseconds(times), 0.5), "ms")
	return nil
}
