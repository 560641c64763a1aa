// Command worker serves the task in the variable TASK with a lease of 3 s, unless LEASE is "default". Tests build it with the library of the
// releases and with today's. Its jobs contain the number of milliseconds that their handler takes. LANE_SLOTS is its LaneConcurrency.
//
// It uses only what the first release has, and ends when its standard input does.
package main

import (
	"context"
	"io"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

// indexSQL is the work of the task "index". It records when each run began and ended.
const indexSQL = `insert into runs select $1::text, statement_timestamp(), clock_timestamp() from pg_sleep($2::int / 1000.0)`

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
	options := &rebase.WorkerOptions{VisibilityTimeout: 3 * time.Second}
	if os.Getenv("LEASE") == "default" {
		options = nil
	}
	laneSlots, _ := strconv.Atoi(os.Getenv("LANE_SLOTS")) // 0 if it is not set
	worker := rebase.NewWorker(rebase.New(pool, nil), options)
	rebase.Handle(worker, os.Getenv("TASK"), func(ctx context.Context, job *rebase.Job, payload *int) error {
		ms := 0
		if payload != nil {
			ms = *payload
		}
		if job.Task != "index" {
			return handle(ctx, job, ms)
		}
		_, err := pool.Exec(ctx, indexSQL, job.IdempotencyKey, ms)
		return err
	}, &rebase.TaskOptions{LaneConcurrency: laneSlots})
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
}

func handle(ctx context.Context, _ *rebase.Job, ms int) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(time.Duration(ms) * time.Millisecond):
		return nil
	}
}
