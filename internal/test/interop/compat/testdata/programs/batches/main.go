// Command batches runs the task in the variable TASK in batches of 50, with a rate of 200 jobs a second. A call fails if it
// has a job with the payload -1. The program ends when its standard input does.
package main

import (
	"context"
	"errors"
	"io"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

func main() {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // only its end counts
		cancel()
	}()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	worker := rebase.NewWorker(rebase.New(pool, nil), &rebase.WorkerOptions{Backoff: func(int) time.Duration { return 0 }})
	rebase.Task[int](os.Getenv("TASK")).HandleBatch(worker, func(_ context.Context, batch rebase.Batch[int]) error {
		for _, j := range batch {
			if j.Payload == -1 {
				return errors.New("a bad job")
			}
		}
		return nil
	}, &rebase.BatchOptions{Size: 50, Rate: rebase.Rate{Jobs: 200}})
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
}
