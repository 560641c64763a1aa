package main

// The effect of workers on the application's own transactions when commits are slow. A transaction that notifies holds a
// lock of the whole server until its commit is durable, so the systems run in turn. commit_delay imitates a network
// disk or a synchronous standby, with fsync on and commit_siblings = 0.
//
// The value .share divides the commits with workers by those without. River also notifies when it has no workers, so
// compare the rates as well. The values .p50 and .p99 are the times from the arrival to the commit, which also show
// short stalls.

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/rebasejobs/rebase/bench/internal/results"
	"github.com/rebasejobs/rebase/bench/internal/systems"
)

const (
	commitsConns   = 30
	commitsWorkers = 2 // processes of each service
	commitsWarmUp  = 2 * time.Second
	commitsFor     = 8 * time.Second
)

var (
	commits = commitsScenario("commits", "Do workers slow the application's commits?",
		commitsForm{delay: 4 * time.Millisecond, rate: 300, services: 1})
	commitsOfFour = commitsScenario("commits.four", "And if four services share the database?",
		commitsForm{delay: 4 * time.Millisecond, rate: 300, services: 4})
	slowCommits = commitsScenario("commits.20", "And if a commit takes 20 ms?",
		commitsForm{delay: 20 * time.Millisecond, rate: 150, services: 1})
	slowCommitsOfFour = commitsScenario("commits.20.four", "And with commits of 20 ms and four services?",
		commitsForm{delay: 20 * time.Millisecond, rate: 150, services: 4})
)

// A commitsForm is a variant of the scenario.
type commitsForm struct {
	delay    time.Duration
	rate     float64 // transactions that arrive each second; more than can commit one after the other
	services int     // each has a task and workers of its own
}

func commitsScenario(name, asks string, f commitsForm) *scenario {
	return &scenario{
		name: name,
		about: fmt.Sprintf("%v transactions/s with an enqueue, commit_delay %v, %d × %d workers; .alone: without workers; .share: with ÷ without",
			f.rate, f.delay, f.services, commitsWorkers),
		asks:    asks,
		systems: serviceSystems,
		setup:   func(ctx context.Context, t *trial) error { return t.db.DelayCommits(ctx, f.delay) },
		run:     f.run,
	}
}

func (f commitsForm) run(ctx context.Context, t *trial) error {
	alone, err := f.measure(ctx, t, 0)
	if err != nil {
		return err
	}
	served, err := f.measure(ctx, t, commitsWorkers)
	if err != nil {
		return err
	}
	t.measured("", served.rate, "tx/s")
	t.measured("alone", alone.rate, "tx/s")
	t.measured("share", served.rate/alone.rate, "×")
	t.measured("pace", served.pace, "×")
	t.measured("p50", results.Quantile(served.times, 0.5), "ms")
	t.measured("p99", results.Quantile(served.times, 0.99), "ms")
	t.measured("alone.p50", results.Quantile(alone.times, 0.5), "ms")
	t.measured("alone.p99", results.Quantile(alone.times, 0.99), "ms")
	return nil
}

// A commitsResult describes the transactions of one measurement.
type commitsResult struct {
	rate  float64
	pace  float64   // jobs that ran ÷ jobs that were enqueued
	times []float64 // from the arrival to the commit, in milliseconds
}

// measure runs the application with the given number of workers for each service.
func (f commitsForm) measure(ctx context.Context, t *trial, workers int) (r commitsResult, err error) {
	if err := t.db.Empty(ctx); err != nil {
		return r, err
	}
	if err := t.db.Client.(systems.Retainer).Retain(ctx, serviceRetained); err != nil {
		return r, err
	}
	if err := t.db.Settle(ctx); err != nil {
		return r, err
	}
	application, err := t.system.Open(ctx, t.db.URL, commitsConns)
	if err != nil {
		return r, err
	}
	defer application.Close()

	var handled atomic.Int64
	for i := range workers * f.services {
		child, err := startServiceChild(ctx, t.system, t.db, workerConns, "")
		if err != nil {
			return r, err
		}
		defer child.Close()
		if err := child.Serve(ctx, systems.SeparateService(i%f.services), func(int64) { handled.Add(1) }); err != nil {
			return r, err
		}
	}

	stream := f.stream(t)
	times, enqueued, err := stream.Transact(ctx, application, commitsConns)
	if err != nil {
		return r, err
	}
	if len(times) == 0 {
		return r, errors.New("no transaction committed during the measurement; use a larger -scale")
	}
	from, until := stream.Window()
	return commitsResult{
		rate:  float64(len(times)) / until.Sub(from).Seconds(),
		pace:  float64(handled.Load()) / float64(enqueued),
		times: inMilliseconds(times),
	}, nil
}

// stream returns the transactions, which are the same for all measurements of a round.
func (f commitsForm) stream(t *trial) systems.Service {
	return systems.Service{
		Tasks:    f.services,
		Separate: true,
		Seed:     uint64(t.round),
		Start:    time.Now().Add(serviceLead),
		Phases: []systems.Phase{
			{Rate: f.rate, Length: commitsWarmUp},
			{Rate: f.rate, Length: time.Duration(float64(commitsFor) * t.scale())},
		},
	}
}
