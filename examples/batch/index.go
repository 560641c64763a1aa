package main

// The function of the batches, and a worker that runs it.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

// A Change writes or deletes a document of the search index.
type Change struct {
	ID, Text string
	Deleted  bool
}

// Index applies a change. Writes and deletions share the task, because the jobs of two tasks overtake each other.
const Index rebase.Task[Change] = "batch-index"

// item returns the job of a change. The newest change of a document runs last, and older ones may be skipped.
func item(c Change) rebase.Item {
	return Index.Item(c, &rebase.EnqueueOptions{IdempotencyKey: c.ID, Replace: true})
}

// A Bulk sends one request to the search service, and returns an HTTP status for each change.
type Bulk func(context.Context, []Change) (statuses []int, err error)

// ErrUnavailable is the error of a Bulk while the whole service is down.
var ErrUnavailable = errors.New("the search service is unavailable")

// Indexer returns the function of the batches.
func Indexer(bulk Bulk) func(context.Context, rebase.Batch[Change]) error {
	return func(ctx context.Context, batch rebase.Batch[Change]) error {
		changes := make([]Change, len(batch))
		for i, j := range batch {
			changes[i] = j.Payload
		}
		statuses, err := bulk(ctx, changes)
		switch {
		case errors.Is(err, ErrUnavailable): // no connection, or status 429 or 503
			return rebase.RateLimited(30*time.Second, err)
		case err != nil:
			return err
		case len(statuses) != len(batch):
			return fmt.Errorf("%d answers for %d changes", len(statuses), len(batch))
		}
		for i, status := range statuses {
			switch err := fmt.Errorf("status %d", status); {
			case status == http.StatusBadRequest:
				batch[i].Err = rebase.Permanent(err) // only this job becomes a dead letter
			case status >= 300:
				batch[i].Err = err // only this job is retried
			}
		}
		return nil
	}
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
	items := []rebase.Item{item(Change{ID: "0"})} // the service refuses an empty document
	for n := 1; n < 250; n++ {
		items = append(items, item(Change{ID: strconv.Itoa(n), Text: fmt.Sprint("document ", n)}))
	}
	if _, err := queue.EnqueueMany(ctx, items); err != nil {
		return err
	}
	if _, err := queue.EnqueueMany(ctx, []rebase.Item{item(Change{ID: "7", Deleted: true})}); err != nil {
		return err
	}

	search := newSearch()
	index := Indexer(search.Bulk)
	worker := rebase.NewWorker(queue, nil)
	Index.HandleBatch(worker, func(ctx context.Context, batch rebase.Batch[Change]) error {
		fmt.Fprintln(out, "a batch of", len(batch))
		return index(ctx, batch)
	}, &rebase.BatchOptions{Size: 100, Concurrency: 1})
	if _, err := worker.RunOnce(ctx); err != nil { // a service calls Run instead
		return err
	}
	fmt.Fprintln(out, "the index has", search.Len(), "documents")
	return nil
}
