package main

// The function of the batches, and a worker that runs it.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

// A Doc is a document of the search index.
type Doc struct{ Text string }

// Index adds a document to the search index.
const Index rebase.Task[Doc] = "batch-index"

const schema = `
create schema if not exists rebase_batch;
drop table if exists rebase_batch.search;
create table rebase_batch.search (text text not null check (length(text) <= 1000))`

// IndexDocs returns the function of the batches. One commit writes the documents and ends their jobs, so no document is
// written twice.
func IndexDocs(pool *pgxpool.Pool) func(context.Context, rebase.Batch[Doc]) error {
	return func(ctx context.Context, batch rebase.Batch[Doc]) error {
		var texts []string
		for _, j := range batch {
			if j.Payload.Text == "" {
				j.Err = rebase.Permanent(errors.New("the document is empty")) // only this job fails
				continue
			}
			texts = append(texts, j.Payload.Text)
		}
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, `insert into rebase_batch.search select unnest($1::text[])`, texts); err != nil {
				return err
			}
			return batch.CompleteTx(ctx, tx)
		})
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
	if _, err := pool.Exec(ctx, schema); err != nil {
		return err
	}
	items := []rebase.Item{Index.Item(Doc{}, nil)}
	for n := 1; n < 250; n++ {
		items = append(items, Index.Item(Doc{fmt.Sprint("document ", n)}, nil))
	}
	if _, err := queue.EnqueueMany(ctx, items); err != nil {
		return err
	}

	index := IndexDocs(pool)
	worker := rebase.NewWorker(queue, nil)
	Index.HandleBatch(worker, func(ctx context.Context, batch rebase.Batch[Doc]) error {
		fmt.Fprintln(out, "a batch of", len(batch))
		return index(ctx, batch)
	}, &rebase.BatchOptions{Size: 100, Concurrency: 1})
	if _, err := worker.RunOnce(ctx); err != nil { // a service calls Run instead
		return err
	}
	var indexed int
	if err := pool.QueryRow(ctx, `select count(*) from rebase_batch.search`).Scan(&indexed); err != nil {
		return err
	}
	fmt.Fprintln(out, indexed, "of", len(items), "documents are indexed")
	return nil
}
