package main

// This file uses Batched to index the documents.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

// Index adds a text to the search index.
const Index rebase.Task[string] = "batch-index"

const schema = `
create schema if not exists rebase_batch;
drop table if exists rebase_batch.search;
create table rebase_batch.search (text text not null)`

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
	items := []rebase.Item{Index.Item("", nil)}
	for n := 1; n < 250; n++ {
		items = append(items, Index.Item(fmt.Sprint("document ", n), nil))
	}
	if _, err := queue.EnqueueMany(ctx, items); err != nil {
		return err
	}

	sizes := make(chan int, 3*len(items)) // room for a batch of one in each attempt
	worker := rebase.NewWorker(queue, &rebase.WorkerOptions{Concurrency: 100})
	Index.Handle(worker, Batched(100, time.Second, func(ctx context.Context, members []*Member[string]) error {
		sizes <- len(members)
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return index(ctx, tx, members) })
	}), nil)
	if _, err := worker.RunOnce(ctx); err != nil {
		return err
	}
	for range len(sizes) {
		fmt.Fprintln(out, "a batch of", <-sizes)
	}
	var indexed int
	if err := pool.QueryRow(ctx, `select count(*) from rebase_batch.search`).Scan(&indexed); err != nil {
		return err
	}
	fmt.Fprintln(out, indexed, "of", len(items), "documents are indexed")
	return nil
}

// index ends the jobs and writes their texts in one transaction, so that no text is written twice. It calls CompleteTx
// first, because it must leave out a job that was cancelled in the meantime.
func index(ctx context.Context, tx pgx.Tx, members []*Member[string]) error {
	var texts []string
	for _, m := range members {
		if m.Payload == "" {
			m.Err = rebase.Permanent(errors.New("the document is empty"))
			continue
		}
		switch err := m.Job.CompleteTx(ctx, tx); {
		case errors.Is(err, rebase.ErrLeaseLost):
			m.Err = err
		case err != nil:
			return err
		default:
			texts = append(texts, m.Payload)
		}
	}
	_, err := tx.Exec(ctx, `insert into rebase_batch.search select unnest($1::text[])`, texts)
	return err
}
