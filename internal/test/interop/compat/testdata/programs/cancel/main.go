// Command cancel cancels job 1 and deletes job 2. Then it runs the jobs of two tasks: those of "checkout" cancel themselves, and those of
// "inbox" succeed.
package main

import (
	"context"
	"errors"
	"log"
	"os"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

func main() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()
	q := rebase.New(pool, nil)
	if err := errors.Join(q.Cancel(ctx, 1, ""), q.Delete(ctx, 2)); err != nil {
		log.Fatal(err)
	}
	w := rebase.NewWorker(q, nil)
	w.Register("checkout", func(context.Context, *rebase.Job) error { return rebase.ErrCancelled }, nil)
	w.Register("inbox", func(context.Context, *rebase.Job) error { return nil }, nil)
	if _, err := w.RunOnce(ctx); err != nil {
		log.Fatal(err)
	}
}
