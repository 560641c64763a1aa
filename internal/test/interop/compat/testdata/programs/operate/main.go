// Command operate calls RunNow and Redrive for all jobs, and Retry for the cancelled ones. It also reads all jobs.
package main

import (
	"context"
	"log"
	"os"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

func check[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func main() {
	ctx := context.Background()
	pool := check(pgxpool.New(ctx, os.Getenv("DATABASE_URL")))
	defer pool.Close()
	q := rebase.New(pool, nil)
	for job, err := range q.Jobs(ctx, rebase.Filter{Status: rebase.StatusCancelled}) {
		id := check(job, err).ID
		check(id, q.Retry(ctx, id))
	}
	check(q.Redrive(ctx, rebase.Filter{}, 0))
	check(q.RunNow(ctx, rebase.Filter{Status: rebase.StatusPending}))
	check(q.Stats(ctx))
	for job, err := range q.Jobs(ctx, rebase.Filter{}) {
		check(q.Explain(ctx, check(job, err).ID))
	}
}
