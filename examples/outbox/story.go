package main

// This file places the three orders.

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

func run(ctx context.Context, url string, out io.Writer) error {
	pool, err := pgxpool.New(ctx, url)
	if err != nil {
		return err
	}
	defer pool.Close()
	s := &shop{pool: pool, queue: rebase.New(pool, nil)}
	if err := s.migrate(ctx); err != nil {
		return err
	}
	b, err := startBroker(ctx)
	if err != nil {
		return err
	}
	return errors.Join((&story{s, b, out}).run(ctx), b.close())
}

// A story places the three orders and prints the results.
type story struct {
	shop   *shop
	broker *broker
	out    io.Writer
}

func (s *story) run(ctx context.Context) error {
	for _, part := range []func(context.Context) error{s.commit, s.rollback, s.crash} {
		if err := part(ctx); err != nil {
			return err
		}
		fmt.Fprintln(s.out)
	}
	return s.broker.print(ctx, s.out)
}

func (s *story) commit(ctx context.Context) error {
	p, err := s.shop.place(ctx, 1250, true)
	if err != nil {
		return err
	}
	fmt.Fprintf(s.out, "order %d is committed, with job %d for its first event\n", p.order, p.job)
	if err := publishAll(ctx, s.shop, s.broker); err != nil {
		return err
	}
	fmt.Fprintf(s.out, "job %d has published the event, and the next job the second one\n", p.job)
	return nil
}

func (s *story) rollback(ctx context.Context) error {
	p, err := s.shop.place(ctx, 999, false)
	if !errors.Is(err, errDeclined) {
		return fmt.Errorf("order %d should have been rolled back: %w", p.order, err)
	}
	fmt.Fprintf(s.out, "order %d is rolled back, and its job with it: %v\n", p.order, err)
	return nil
}

func (s *story) crash(ctx context.Context) error {
	p, err := s.shop.place(ctx, 4800, true)
	if err != nil {
		return err
	}
	fmt.Fprintf(s.out, "order %d is committed, with job %d for its first event\n", p.order, p.job)
	if err := publishAndDie(ctx, s.shop, s.broker); err != nil {
		return err
	}
	fmt.Fprintf(s.out, "job %d has published the event, but its process was killed before the job ended\n", p.job)
	if err := publishAll(ctx, s.shop, s.broker); err != nil {
		return err
	}
	job, err := s.shop.queue.Job(ctx, p.job)
	if err != nil {
		return err
	}
	fmt.Fprintf(s.out, "job %d has run again in another process: %s after %d runs\n", job.ID, job.Status, job.Runs)
	return nil
}
