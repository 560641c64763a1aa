// Command unedited runs the due jobs with the workflows that the changelog's upgrade steps change. Their edited forms are
// in previous_edits_test.go.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

var ErrDeclined = errors.New("declined")

type Receipt struct{ ID string }

var pool *pgxpool.Pool

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func main() {
	ctx := context.Background()
	pool = must(pgxpool.New(ctx, os.Getenv("DATABASE_URL")))
	defer pool.Close()
	w := rebase.NewWorker(rebase.New(pool, nil), &rebase.WorkerOptions{Backoff: func(int) time.Duration { return time.Hour }})
	w.Register("card", chargeOnce, nil)
	w.Register("loop", chargeUntilPaid, nil)
	w.Register("sum", setSum, nil)
	w.Register("pay", payInTx, nil)
	w.Register("approve", awaitAmount, nil)
	must(w.RunOnce(ctx))
}

func bank(job *rebase.Job) func(context.Context) (Receipt, error) {
	return func(ctx context.Context) (Receipt, error) {
		var answer string
		if err := pool.QueryRow(ctx, `select charge($1)`, job.ID).Scan(&answer); err != nil {
			return Receipt{}, err
		}
		switch answer {
		case "paid":
			return Receipt{ID: "r"}, nil
		case "declined":
			return Receipt{}, ErrDeclined
		}
		return Receipt{}, errors.New(answer)
	}
}

func await(ctx context.Context, job *rebase.Job) error {
	_, _, err := rebase.Signal[any]("go").Await(ctx, job, time.Hour)
	return err
}

func finish(ctx context.Context, job *rebase.Job, effect string) error {
	if err := await(ctx, job); err != nil {
		return err
	}
	_, err := pool.Exec(ctx, `insert into effects (job, name) values ($1, $2)`, job.ID, effect)
	return err
}

func chargeOnce(ctx context.Context, job *rebase.Job) error {
	charge := bank(job)
	_, err := rebase.Step(ctx, job, "card", charge)
	if errors.Is(err, ErrDeclined) {
		return finish(ctx, job, "cancelled")
	}
	if err != nil {
		return err
	}
	return finish(ctx, job, "shipped")
}

func chargeUntilPaid(ctx context.Context, job *rebase.Job) error {
	for {
		_, err := rebase.Step(ctx, job, "card", bank(job))
		if err == nil {
			return finish(ctx, job, "shipped")
		}
		if !errors.Is(err, ErrDeclined) {
			return err
		}
		if err := await(ctx, job); err != nil {
			return err
		}
	}
}

func sum(context.Context) int { return 42 }

func setSum(ctx context.Context, job *rebase.Job) error {
	_, err := rebase.Step(ctx, job, "sum", func(ctx context.Context) (any, error) { return nil, job.SetResult(sum(ctx)) })
	if err != nil {
		return err
	}
	return finish(ctx, job, "shipped")
}

func payInTx(ctx context.Context, job *rebase.Job) error {
	pay := `insert into effects (job, name) values (` + strconv.FormatInt(job.ID, 10) + `, 'paid')`
	_, err := rebase.StepTx(ctx, job, "pay", func(ctx context.Context, tx pgx.Tx) (pgconn.CommandTag, error) { return tx.Exec(ctx, pay) })
	if err != nil {
		return err
	}
	return finish(ctx, job, "shipped")
}

func awaitAmount(ctx context.Context, job *rebase.Job) error {
	_, _, err := rebase.Signal[int]("amount").Await(ctx, job, time.Hour)
	return err
}
