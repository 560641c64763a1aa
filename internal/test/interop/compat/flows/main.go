// Command flows uses the features that commit 2c15613 has added. Tests build it with the library of that commit and with today's.
//
// "flows begin" leaves jobs in the middle of sequences, dependencies, steps and waits. "flows end" lets all of them continue. Each step and
// each job without steps adds a row to the table effects.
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

type options = rebase.EnqueueOptions

const (
	approved rebase.Signal[string] = "approved"
	coolOff  rebase.Signal[any]    = "cool-off"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

type flows struct {
	pool   *pgxpool.Pool
	q      *rebase.Queue
	outage bool // the first entry of the sequence fails
}

func main() {
	ctx := context.Background()
	pool := must(pgxpool.New(ctx, os.Getenv("DATABASE_URL")))
	defer pool.Close()
	f := &flows{pool: pool, q: rebase.New(pool, nil), outage: os.Args[1] == "begin"}
	check(f.q.Migrate(ctx))
	if f.outage {
		f.begin(ctx)
	} else {
		f.end(ctx)
	}
}

func (f *flows) begin(ctx context.Context) {
	must(f.pool.Exec(ctx, `create table effects (n serial, what text)`))
	first := must(f.q.Enqueue(ctx, "entry", "entry 1", &options{Sequence: "account"}))
	second := must(f.q.Enqueue(ctx, "entry", "entry 2", &options{Sequence: "account"}))
	must(f.q.Enqueue(ctx, "entry", "statement", &options{After: []int64{first.ID, second.ID}}))
	order := must(f.q.Enqueue(ctx, "order", nil, nil))
	check(f.q.SetLimits(ctx, rebase.Limits{Task: "limited", Lane: "slow", Rate: rebase.Rate{Jobs: 1, Per: time.Hour}}))
	must(f.q.Enqueue(ctx, "limited", "limited", &options{Lane: "slow"}))
	check(approved.Send(ctx, f.q, order.ID, "ann"))
	f.work(ctx)
	check(approved.Send(ctx, f.q, order.ID, "bob")) // the job sleeps, and has not received it
}

func (f *flows) end(ctx context.Context) {
	must(f.q.Redrive(ctx, rebase.Filter{}, 0))
	for job, err := range f.q.Jobs(ctx, rebase.Filter{Task: "order"}) {
		check(err)
		check(coolOff.Send(ctx, f.q, job.ID, nil))
	}
	f.work(ctx)
	for _, t := range must(f.q.Stats(ctx)).Tasks {
		for _, l := range t.Limits {
			check(f.entry(ctx, nil, fmt.Sprint("rate of ", l.Lane, ": ", l.Rate.Jobs, " in ", l.Rate.Per)))
		}
	}
}

func (f *flows) work(ctx context.Context) {
	w := rebase.NewWorker(f.q, nil)
	rebase.Handle(w, "entry", f.entry, nil)
	rebase.Handle(w, "limited", f.entry, nil)
	w.Register("order", f.order, nil)
	for must(w.RunOnce(ctx)) > 0 {
	}
}

func (f *flows) entry(ctx context.Context, _ *rebase.Job, what string) error {
	if f.outage && what == "entry 1" {
		return rebase.Permanent(errors.New("outage"))
	}
	_, err := f.pool.Exec(ctx, `insert into effects (what) values ($1)`, what)
	return err
}

func (f *flows) order(ctx context.Context, job *rebase.Job) error {
	payment, err := rebase.StepTx(ctx, job, "charge", func(ctx context.Context, tx pgx.Tx) (string, error) {
		_, err := tx.Exec(ctx, `insert into effects (what) values ('charge')`)
		return "<payment 7>", err
	})
	if err != nil {
		return err
	}
	first, _, err := approved.Await(ctx, job, time.Hour)
	if err != nil {
		return err
	}
	if err := job.Sleep(ctx, string(coolOff), time.Hour); err != nil {
		return err
	}
	second, _, err := approved.Await(ctx, job, time.Hour)
	if err != nil {
		return err
	}
	_, err = rebase.StepTx(ctx, job, "pack", func(ctx context.Context, tx pgx.Tx) (rebase.Enqueued, error) {
		return f.q.EnqueueTx(ctx, tx, "entry", "pack", &options{Parent: job.ID})
	})
	if err != nil {
		return err
	}
	if err := job.AwaitChildren(ctx); err != nil {
		return err
	}
	return f.entry(ctx, job, fmt.Sprint("ship ", payment, " ", first, " ", second))
}
