package main

// This file connects the parts: the queue, the worker, the sign-ups and the mail server.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

// run creates the schema, starts a worker, signs up all people, and prints the jobs at the end.
func run(ctx context.Context, url string, people []signup, out io.Writer, log *slog.Logger) error {
	pool, err := pgxpool.New(ctx, url)
	if err != nil {
		return err
	}
	defer pool.Close()
	queue := rebase.New(pool, &rebase.Options{Logger: log})
	if err := queue.Migrate(ctx); err != nil {
		return err
	}
	if _, err := pool.Exec(ctx, schema); err != nil {
		return err
	}

	say := newPrinter(out)
	sink, err := startSink(say)
	if err != nil {
		return err
	}
	defer sink.Close()
	stop := startWorker(ctx, queue, sink.Addr(), say)

	jobs, err := signUpAll(ctx, pool, queue, people, say)
	if err == nil {
		err = waitFor(ctx, queue, jobs)
	}
	if err := errors.Join(err, stop()); err != nil {
		return err
	}
	fmt.Fprintf(out, "\nMails in the mailbox: %d. The jobs, read with SQL:\n\n", sink.Taken())
	return printJobs(ctx, pool, jobs, out)
}

// startWorker runs a worker until the function that it returns is called.
func startWorker(ctx context.Context, queue *rebase.Queue, smtpAddr string, say printer) (stop func() error) {
	w := rebase.NewWorker(queue, &rebase.WorkerOptions{
		Name:    "quickstart",
		Backoff: rebase.Exponential(500*time.Millisecond, 2, time.Minute), // short, so that the example ends soon
	})
	SendWelcome.Handle(w, welcomer(smtpAddr, say), nil)
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()
	return func() error {
		cancel()
		return <-ended
	}
}

// waitFor returns when all jobs have ended.
func waitFor(ctx context.Context, queue *rebase.Queue, jobs []int64) error {
	for _, id := range jobs {
		if _, err := queue.Wait(ctx, id); err != nil {
			return err
		}
	}
	return nil
}

// A printer prints a line with the time since the start. It is safe for concurrent use, because
// handlers run at the same time.
type printer func(format string, args ...any)

func newPrinter(out io.Writer) printer {
	var mu sync.Mutex
	began := time.Now()
	return func(format string, args ...any) {
		mu.Lock()
		defer mu.Unlock()
		fmt.Fprintf(out, "%6.3f s  "+format+"\n", append([]any{time.Since(began).Seconds()}, args...)...)
	}
}
