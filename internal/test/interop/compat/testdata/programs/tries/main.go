// Command tries leaves a job with each outcome of a Try. The payloads name the outcomes.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func main() {
	ctx := context.Background()
	pool := must(pgxpool.New(ctx, os.Getenv("DATABASE_URL")))
	defer pool.Close()
	q := rebase.New(pool, nil)
	must(q, q.Migrate(ctx))
	for _, outcome := range []string{"large", "tolerated", "returned", "has tries left"} {
		must(q.Enqueue(ctx, "pay", outcome, nil))
	}
	w := rebase.NewWorker(q, &rebase.WorkerOptions{Backoff: func(int) time.Duration { return time.Hour }})
	rebase.Handle(w, "pay", pay, nil)
	must(w.RunOnce(ctx))
}

func pay(ctx context.Context, job *rebase.Job, outcome string) error {
	_, failed, err := rebase.Try(ctx, job, "charge", func(context.Context) (string, error) {
		switch outcome {
		case "large":
			return strings.Repeat("x", 1<<19), nil
		case "has tries left":
			return "", errors.New("try again")
		}
		return "", rebase.Permanent(errors.New("declined"))
	}, nil)
	if err != nil {
		return err
	}
	if outcome == "returned" {
		return rebase.Permanent(failed)
	}
	_, _, err = rebase.Signal[any]("approved").Await(ctx, job, time.Hour)
	return err
}
