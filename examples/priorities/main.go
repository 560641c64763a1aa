// Priorities shows how urgent jobs go first, and a backfill goes last.
//
// The program enqueues 1,000 reindex jobs, 1,000 newsletters and, last of all, three password resets. Then it
// starts a worker with one slot. It prints why a reindex job waits, and the order in which the jobs started.
//
//	go run ./examples/priorities
package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/examples/internal/exampledb"
)

// The payload of both tasks is the kind of the job.
const (
	SendMail rebase.Task[string] = "priorities-send-mail"
	Reindex  rebase.Task[string] = "priorities-reindex"
)

const backlog = 1000

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := start(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "priorities:", err)
		os.Exit(1)
	}
}

func start(ctx context.Context) error {
	url, closeDB, err := exampledb.Open(ctx)
	if err != nil {
		return err
	}
	defer closeDB()
	return run(ctx, url, os.Stdout, slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})))
}

func run(ctx context.Context, url string, out io.Writer, logger *slog.Logger) error {
	pool, err := pgxpool.New(ctx, url)
	if err != nil {
		return err
	}
	defer pool.Close()
	queue := rebase.New(pool, &rebase.Options{Logger: logger})
	if err := queue.Migrate(ctx); err != nil {
		return err
	}
	items := slices.Concat(
		slices.Repeat([]rebase.Item{Reindex.Item("reindex", nil)}, backlog),
		slices.Repeat([]rebase.Item{SendMail.Item("newsletter", nil)}, backlog),
		slices.Repeat([]rebase.Item{SendMail.Item("password reset", &rebase.EnqueueOptions{Lane: "urgent"})}, 3),
	)
	enqueued, err := queue.EnqueueMany(ctx, items)
	if err != nil {
		return err
	}

	var started []string // needs no lock, because the worker has one slot
	handler := func(ctx context.Context, _ *rebase.Job, kind string) error {
		started = append(started, kind)
		if len(started) > 1 {
			return nil
		}
		return explain(ctx, queue, enqueued[backlog-1].ID, out)
	}
	worker := rebase.NewWorker(queue, &rebase.WorkerOptions{Concurrency: 1})
	Reindex.Handle(worker, handler, &rebase.TaskOptions{Priority: -1})
	SendMail.Handle(worker, handler, &rebase.TaskOptions{LanePriorities: map[string]int{"urgent": 1}})
	if _, err := worker.RunOnce(ctx); err != nil {
		return err
	}
	printOrder(out, started)
	return nil
}

// explain prints why a job waits.
func explain(ctx context.Context, queue *rebase.Queue, id int64, out io.Writer) error {
	x, err := queue.Explain(ctx, id)
	if err != nil {
		return err
	}
	_, reason, _ := strings.Cut(x.String(), "; ")
	fmt.Fprintln(out, "The last reindex job has not started:", reason)
	return nil
}

// printOrder prints a line for each series of jobs of the same kind.
func printOrder(out io.Writer, started []string) {
	fmt.Fprintln(out, "The jobs started in this order:")
	n := 0
	for i, kind := range started {
		n++
		if i+1 == len(started) || started[i+1] != kind {
			fmt.Fprintf(out, "%5d × %s\n", n, kind)
			n = 0
		}
	}
}
