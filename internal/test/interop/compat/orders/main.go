// Command orders runs the due jobs of the task "order", and ends. Tests build it with the library of each release since commit
// 685677f5, and with today's. Each step adds a row to the table effects.
//
// Its arguments are the role, the edition of the handler, and the TaskOptions. Those are JSON, because the libraries
// have different fields.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

var db *pgxpool.Pool

func main() {
	if err := work(context.Background(), os.Args[1], edition(os.Args[2]), os.Args[3]); err != nil {
		log.Fatal(err)
	}
}

func work(ctx context.Context, role string, e edition, options string) error {
	var opts rebase.TaskOptions
	if err := json.Unmarshal([]byte(options), &opts); err != nil {
		return err
	}
	config, err := pgxpool.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	config.ConnConfig.RuntimeParams["role"] = role
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return err
	}
	defer pool.Close()
	db = pool
	w := rebase.NewWorker(rebase.New(pool, nil), nil)
	rebase.Handle(w, "order", e.handle, &opts)
	_, err = w.RunOnce(ctx)
	return err
}

// An edition is a state of the handler's code. The original one has any other name than these.
type edition string

const (
	patched edition = "patched" // checks the order before the charge
	renamed edition = "renamed" // has another name for the first step
	trying  edition = "trying"  // calls Try for the card
)

func (e edition) handle(ctx context.Context, job *rebase.Job, payload string) error {
	if payload == "snoozed" && job.Runs == 1 {
		return rebase.Snooze(time.Hour)
	}
	if strings.HasPrefix(payload, "paced") {
		return sendUnsent(ctx, job)
	}
	if strings.HasPrefix(payload, "ignored") {
		_, _ = rebase.Step(ctx, job, "mail", func(context.Context) (any, error) { return nil, rebase.Snooze(time.Hour) })
	}
	if paid, err := e.prepare(ctx, job, payload); err != nil || paid {
		return err
	}
	first := "reserve"
	if e == renamed {
		first = "hold"
	}
	if err := stage(ctx, job, first, "approved"); err != nil {
		return err
	}
	if e == patched {
		if err := check(ctx, job); err != nil {
			return err
		}
	}
	if err := stage(ctx, job, "charge", "packed"); err != nil {
		return err
	}
	return stage(ctx, job, "ship", "arrived")
}

// A declinedError is the failure of a card.
type declinedError struct{}

func (declinedError) Error() string { return "declined" }

// prepare makes the calls with which some kinds of orders begin. The kind is the first word of the payload. If paid is
// set, the handler returns early.
func (e edition) prepare(ctx context.Context, job *rebase.Job, payload string) (paid bool, err error) {
	switch kind, _, _ := strings.Cut(payload, " "); kind {
	case "fallback":
		err = e.charge(ctx, job, func(error) bool { return true })
	case "paid":
		return job.Runs > 2, e.charge(ctx, job, func(error) bool { return true })
	case "errors.Is":
		err = e.charge(ctx, job, func(err error) bool { return errors.Is(err, declinedError{}) })
	case "errors.As":
		err = e.charge(ctx, job, func(err error) bool { return errors.As(err, new(declinedError)) })
	case "question":
		var yes bool
		if yes, _, err = rebase.Signal[bool]("answer").Await(ctx, job, 0); err == nil && yes {
			err = rebase.Permanent(errors.New("no test sends this answer"))
		}
	}
	return false, err
}

// charge calls a card that is declined in the job's first run, and ignores an expected error. The order then continues
// without the card, so the effect "card" is wrong unless it is the first one.
func (e edition) charge(ctx context.Context, job *rebase.Job, isExpected func(error) bool) error {
	card := func(ctx context.Context, tx pgx.Tx) (any, error) {
		if job.Runs == 1 {
			return nil, declinedError{}
		}
		_, err := tx.Exec(ctx, `insert into public.effects (job, step) values ($1, 'card')`, job.ID)
		return nil, err
	}
	if e == trying {
		_, _, err := rebase.TryTx(ctx, job, "card", card, &rebase.TryOptions{MaxAttempts: 1})
		return err
	}
	if _, err := rebase.StepTx(ctx, job, "card", card); err != nil && !isExpected(err) {
		return err
	}
	return nil
}

func check(ctx context.Context, job *rebase.Job) error {
	isNew, err := job.Patched(ctx, "check")
	if err != nil || !isNew {
		return err
	}
	return stage(ctx, job, "check", "checked")
}

// sendUnsent sends four mails, and waits after each. It reads the unsent ones outside a step, so each run takes another
// path.
func sendUnsent(ctx context.Context, job *rebase.Job) error {
	var unsent []string
	const unsentSQL = `select array(select unnest('{a,b,c,d}'::text[]) except select step from public.effects where job = $1 order by 1)`
	if err := db.QueryRow(ctx, unsentSQL, job.ID).Scan(&unsent); err != nil {
		return err
	}
	for _, mail := range unsent {
		if err := stage(ctx, job, mail, rebase.Signal[any]("after "+mail)); err != nil {
			return err
		}
	}
	return nil
}

// stage runs a step, and then awaits a signal.
func stage(ctx context.Context, job *rebase.Job, step string, signal rebase.Signal[any]) error {
	_, err := rebase.StepTx(ctx, job, step, func(ctx context.Context, tx pgx.Tx) (any, error) {
		_, err := tx.Exec(ctx, `insert into public.effects (job, step) values ($1, $2)`, job.ID, step)
		return nil, err
	})
	if err != nil {
		return err
	}
	_, _, err = signal.Await(ctx, job, 0)
	return err
}
