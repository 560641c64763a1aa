// Command tour does what most applications do with a queue, as the role in the variable ROLE. "tour migrate" calls Migrate,
// "tour use" enqueues, works and operates, "tour diagnose" calls Stats and Explain, and "tour flows" uses the other features.
// "tour replace" only runs a job with Replace. The command exits at the first error. It uses only what commit a0b0c80 has.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func check[T any](v T, err error) T {
	must(err)
	return v
}

func main() {
	ctx := context.Background()
	config := check(pgxpool.ParseConfig(os.Getenv("DATABASE_URL")))
	config.ConnConfig.RuntimeParams["role"] = os.Getenv("ROLE")
	pool := check(pgxpool.NewWithConfig(ctx, config))
	defer pool.Close()
	q := rebase.New(pool, nil)
	switch os.Args[1] {
	case "migrate":
		must(q.Migrate(ctx))
	case "use":
		must(q.Check(ctx))
		enqueue(ctx, pool, q)
		work(ctx, pool, q)
		operate(ctx, q)
	case "diagnose":
		id := check(q.Enqueue(ctx, "good", nil, nil)).ID
		check(q.Stats(ctx))
		check(q.Explain(ctx, id))
		must(q.Delete(ctx, id))
	case "replace":
		for version := range 3 {
			check(q.Enqueue(ctx, "good", version, &rebase.EnqueueOptions{IdempotencyKey: "k", Replace: true}))
		}
		work(ctx, pool, q)
	case "flows":
		flows(ctx, pool, q)
	}
}

const approved rebase.Signal[string] = "approved"

// flows makes one job of the task "flow" and six of the task "good", and runs them.
func flows(ctx context.Context, pool *pgxpool.Pool, q *rebase.Queue) {
	must(q.SetLimits(ctx, rebase.Limits{Task: "good", Slots: 2}))
	must(q.SetLimits(ctx, rebase.Limits{Task: "good", Lane: "l", Rate: rebase.Rate{Jobs: 100}}))
	for range 2 {
		check(q.Enqueue(ctx, "good", nil, &rebase.EnqueueOptions{IdempotencyKey: "replaced", Replace: true, Lane: "l"}))
		check(q.Enqueue(ctx, "good", nil, &rebase.EnqueueOptions{IdempotencyKey: "debounced", Debounce: time.Millisecond}))
	}
	flow := check(q.Enqueue(ctx, "flow", nil, &rebase.EnqueueOptions{Children: []rebase.Item{{Task: "good"}}}))
	must(approved.Send(ctx, q, flow.ID, "ann"))
	cancelled := check(q.Enqueue(ctx, "doomed", nil, nil))

	w := rebase.NewWorker(q, nil)
	w.Register("good", func(_ context.Context, job *rebase.Job) error { return job.SetResult("done") }, nil)
	w.Register("flow", func(ctx context.Context, job *rebase.Job) error {
		_, err := rebase.StepTx(ctx, job, "fan out", func(ctx context.Context, tx pgx.Tx) (rebase.Enqueued, error) {
			must(q.CancelTx(ctx, tx, cancelled.ID, ""))
			check(rebase.Topic[any]("paid").PublishTx(ctx, q, tx, nil, nil))
			return q.EnqueueTx(ctx, tx, "good", nil, &rebase.EnqueueOptions{Parent: job.ID})
		})
		if err == nil {
			_, _, err = approved.Await(ctx, job, time.Hour)
		}
		if err != nil {
			return err
		}
		return job.AwaitChildren(ctx)
	}, nil)
	rebase.Topic[any]("paid").Subscribe(w, "good")
	rebase.Task[any]("doomed").Cancelled().Subscribe(w, "good")
	runUntilAllHaveEnded(ctx, pool, w)
	must(q.Delete(ctx, cancelled.ID))
}

// enqueue makes seven jobs of the task "good", and one of the task "bad".
func enqueue(ctx context.Context, pool *pgxpool.Pool, q *rebase.Queue) {
	first := check(q.Enqueue(ctx, "good", nil, &rebase.EnqueueOptions{IdempotencyKey: "k", UniqueFor: time.Hour}))
	inSequence := rebase.Item{Task: "good", Options: &rebase.EnqueueOptions{Sequence: "s"}}
	check(q.EnqueueMany(ctx, []rebase.Item{inSequence, inSequence, {Task: "bad"}}))
	must(pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		check(q.EnqueueTx(ctx, tx, "good", nil, &rebase.EnqueueOptions{After: []int64{first.ID}}))
		check(tx.Exec(ctx, `select rebase.enqueue('good')`))
		check(tx.Exec(ctx, `select rebase.replace('good', idempotency_key => 'r')`))
		return nil
	}))
	yearly := fmt.Sprintf("0 0 1 %d *", (time.Now().Month()+5)%12+1) // no slot comes due during a test
	must(q.SetSchedule(ctx, rebase.Schedule{ID: "yearly", Cron: yearly, Task: "good"}))
	must(q.FireSchedule(ctx, "yearly"))
}

// work runs a worker with the default options until all jobs have ended.
func work(ctx context.Context, pool *pgxpool.Pool, q *rebase.Queue) {
	w := rebase.NewWorker(q, nil)
	w.Register("good", func(context.Context, *rebase.Job) error { return nil }, nil)
	w.Register("bad", func(context.Context, *rebase.Job) error { return rebase.Permanent(errors.New("boom")) }, nil)
	runUntilAllHaveEnded(ctx, pool, w)
}

func runUntilAllHaveEnded(ctx context.Context, pool *pgxpool.Pool, w *rebase.Worker) {
	running, stop := context.WithCancel(ctx)
	go func() {
		defer stop()
		for ended := false; !ended; {
			must(pool.QueryRow(ctx, `select bool_and(finished_at is not null) and not exists (select from rebase.replacements)
			from rebase.jobs, pg_sleep(0.05)`).Scan(&ended))
		}
	}()
	must(w.Run(running))
}

// operate leaves the job of the task "bad" cancelled.
func operate(ctx context.Context, q *rebase.Queue) {
	must(q.PauseTask(ctx, "bad"))
	check(q.Redrive(ctx, rebase.Filter{Task: "bad"}, 0))
	for job, err := range q.Jobs(ctx, rebase.Filter{Status: rebase.StatusPending}) {
		id := check(job, err).ID
		must(q.Cancel(ctx, id, ""))
		must(q.Retry(ctx, id))
	}
	check(q.CancelAll(ctx, rebase.Filter{Task: "bad"}, ""))
	must(q.ResumeTask(ctx, "bad"))
}
