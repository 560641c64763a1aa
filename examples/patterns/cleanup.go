package patterns

// A checkout reserves stock and waits for the payment. If it is cancelled or fails, a subscriber releases the stock and
// voids the invoice. The shipment and the release both delete the reservation, so only one of them happens, even after
// an operator's Retry.

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

const (
	Checkout rebase.Task[int]   = "checkout" // the payload is the number of the order
	Release  rebase.Task[int]   = "release"
	Paid     rebase.Signal[any] = "paid"
)

type Shop struct {
	Pool    *pgxpool.Pool
	Queue   *rebase.Queue
	Invoice func(ctx context.Context) (id string, err error)
	Void    func(ctx context.Context, invoice string) error // must be idempotent
}

func (s Shop) Register(w *rebase.Worker) {
	Checkout.Handle(w, s.checkout, &rebase.TaskOptions{PerStep: true})
	Release.Handle(w, s.release, nil)
	Checkout.Cancelled().Subscribe(w, Release)
	Checkout.Failed().Subscribe(w, Release)
}

func (s Shop) checkout(ctx context.Context, job *rebase.Job, order int) error {
	if _, err := rebase.StepTx(ctx, job, "reserve", change(`insert into reservations values ($1)`, order)); err != nil {
		return err
	}
	if _, err := rebase.Step(ctx, job, "invoice", s.Invoice); err != nil {
		return err
	}
	if _, _, err := Paid.Await(ctx, job, 0); err != nil {
		return err
	}
	const ship = `with r as (delete from reservations where number = $1 returning number) insert into shipments select number from r`
	shipped, err := rebase.StepTx(ctx, job, "ship", change(ship, order))
	if err == nil && !shipped {
		return rebase.Permanent(errors.New("the reservation was released"))
	}
	return err
}

// release runs after each cancellation and each failure. A retried checkout can create its invoice after the first
// release, so the invoice is voided even if the reservation is already gone.
func (s Shop) release(ctx context.Context, job *rebase.Job, order int) error {
	// Read first: if there is an invoice, a retried checkout cannot reserve again after the deletion.
	invoice, invoiced, readErr := rebase.StoredStep[string](ctx, s.Queue, job.Source, "invoice")
	if _, err := s.Pool.Exec(ctx, `delete from reservations where number = $1`, order); err != nil {
		return err
	}
	if readErr != nil || !invoiced {
		return readErr
	}
	var shipped bool
	err := s.Pool.QueryRow(ctx, `select exists (select from shipments where number = $1)`, order).Scan(&shipped)
	if err != nil || shipped {
		return err
	}
	return s.Void(ctx, invoice)
}

// change returns a step that runs a statement, and reports whether it has changed a row.
func change(sql string, order int) func(context.Context, pgx.Tx) (bool, error) {
	return func(ctx context.Context, tx pgx.Tx) (bool, error) {
		tag, err := tx.Exec(ctx, sql, order)
		return tag.RowsAffected() > 0, err
	}
}
