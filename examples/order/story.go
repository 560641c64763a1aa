package main

// This file brings an order to each stage, kills the worker, and counts the effects.

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

// At two of the stages, the job waits and no handler runs.
const (
	awaiting = "waiting for approval"
	sleeping = "sleeping"
)

var stages = []string{"in reserve", "in charge", "after charge", awaiting, sleeping, "in ship", "after ship"}

// A story contains the job of each stage.
type story struct {
	pool  *pgxpool.Pool
	queue *rebase.Queue
	out   io.Writer
	jobs  map[string]int64
}

func run(ctx context.Context, url string, out io.Writer) error {
	pool, err := pgxpool.New(ctx, url)
	if err != nil {
		return err
	}
	defer pool.Close()
	s := story{pool, rebase.New(pool, nil), out, map[string]int64{}}
	if err := s.queue.Migrate(ctx); err != nil {
		return err
	}
	if _, err := pool.Exec(ctx, schema); err != nil {
		return err
	}
	if err := s.enqueue(ctx); err != nil {
		return err
	}
	if err := s.kill(ctx, url); err != nil {
		return err
	}
	return s.finish(ctx)
}

// enqueue makes the orders. Most are approved before they ask, because a job keeps its signals.
func (s story) enqueue(ctx context.Context) error {
	for _, stage := range stages {
		o := Order{Key: rand.Text(), KillAt: stage}
		if stage == sleeping {
			o.CoolOff = time.Hour
		}
		job, err := Fulfil.Enqueue(ctx, s.queue, o, nil)
		if s.jobs[stage] = job.ID; err == nil && stage != awaiting {
			err = Approved.Send(ctx, s.queue, job.ID, "ann")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// kill starts a worker, and kills it when each order has reached its stage.
func (s story) kill(ctx context.Context, url string) error {
	lines, kill, err := startVictim(ctx, url)
	if err != nil {
		return err
	}
	defer kill()
	for range len(stages) - 2 {
		if !lines.Scan() {
			return errors.New("the worker has ended early")
		}
	}
	for _, stage := range []string{awaiting, sleeping} {
		x, err := s.until(ctx, stage, func(x *rebase.Explanation) bool { return x.Awaits != nil })
		if err != nil {
			return err
		}
		fmt.Fprintln(s.out, x)
	}
	fmt.Fprintln(s.out, "each order has reached its stage; killing the worker")
	return nil
}

const countSQL = `
select count(*) filter (where what = 'reserve'), count(*) filter (where what = 'ship'),
  (select calls from rebase_order.payments where key = (select payload ->> 'Key' from rebase.jobs where id = $1))
from rebase_order.effects
where job_id = $1`

// finish ends the two waits, runs the orders in a new worker, and counts their effects.
func (s story) finish(ctx context.Context) error {
	if err := errors.Join(Approved.Send(ctx, s.queue, s.jobs[awaiting], "ann"), Hurry.Send(ctx, s.queue, s.jobs[sleeping], nil)); err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	var worker sync.WaitGroup
	defer worker.Wait()
	defer stop(nil)
	worker.Go(func() { stop(newWorker(shop{s.pool, func(Order, string) {}}).Run(ctx)) })
	for _, stage := range stages {
		x, err := s.until(ctx, stage, func(x *rebase.Explanation) bool { return x.Job.FinishedAt != nil })
		if err != nil {
			return err
		}
		var reserved, shipped, calls int
		if err := s.pool.QueryRow(ctx, countSQL, x.Job.ID).Scan(&reserved, &shipped, &calls); err != nil {
			return err
		}
		fmt.Fprintf(s.out, "killed %s: %s; reserved %d, shipped %d, calls for its one payment %d\n", stage, x.Job.Status, reserved, shipped, calls)
	}
	return nil
}

// until polls the job of a stage.
func (s story) until(ctx context.Context, stage string, done func(*rebase.Explanation) bool) (*rebase.Explanation, error) {
	for {
		if x, err := s.queue.Explain(ctx, s.jobs[stage]); err != nil || done(x) {
			return x, err
		}
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-time.After(100 * time.Millisecond):
		}
	}
}
