package patterns

// A delivery ends when its shipment has ended, the customer recalls it, or a week has passed. A job has one wait at a
// time, so a small job waits for the child, and turns its end into the signal.
//
// Each child is reported once, so a retry of the child after the report goes unnoticed. The report is lost if the parent
// is cancelled at that time, so keep the timeout. The child has no Parent, so it is not in the job's family.

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
)

// The tasks and the signal of [Deliveries].
//
// Deprecated: Use [rebase.Workflow.Start] and [rebase.Job.Select]. They keep working.
const (
	Delivery rebase.Task[string]  = "delivery"
	Shipment rebase.Task[string]  = "shipment"
	Watch    rebase.Task[int64]   = "watch" // the payload is the id of the parent
	Happened rebase.Signal[Event] = "happened"
)

// An Event is the value of Happened.
//
// Deprecated: Use [rebase.Workflow.Start] and [rebase.Job.Select]. Event keeps working.
type Event struct {
	Kind  string // "recalled", or how the child has ended: "succeeded", "failed", "cancelled" or "deleted"
	Child int64
}

// Deliveries has the handlers of Delivery and Watch.
//
// Deprecated: Use [rebase.Workflow.Start] and [rebase.Job.Select]. Deliveries keeps working.
type Deliveries struct{ Queue *rebase.Queue }

func (d Deliveries) Handle(ctx context.Context, job *rebase.Job, parcel string) error {
	_, err := rebase.StepTx(ctx, job, "ship", func(ctx context.Context, tx pgx.Tx) (int64, error) {
		// With Parent, a Retry of this job can wait for the child, and receive no signal until then.
		child, err := Shipment.EnqueueTx(ctx, d.Queue, tx, parcel, nil)
		if err != nil {
			return 0, err
		}
		return child.ID, d.watch(ctx, tx, job.ID, child.ID)
	})
	if err != nil {
		return err
	}
	first, ok, err := Happened.Await(ctx, job, 7*24*time.Hour)
	if err != nil {
		return err
	}
	if !ok {
		first.Kind = "late"
	}
	return job.SetResult(first.Kind) // an unfinished shipment continues, unless a step cancels it
}

func (d Deliveries) watch(ctx context.Context, tx pgx.Tx, parent, child int64) error {
	_, err := Watch.EnqueueTx(ctx, d.Queue, tx, parent, &rebase.EnqueueOptions{After: []int64{child}, AnyOutcome: true})
	return err
}

// Report is the handler of Watch. Retention keeps the child until this job has succeeded.
func (d Deliveries) Report(ctx context.Context, job *rebase.Job, parent int64) error {
	event := Event{Kind: "deleted", Child: job.After[0]}
	child, err := d.Queue.Job(ctx, event.Child)
	if err != nil && !errors.Is(err, rebase.ErrNotFound) {
		return err
	}
	_, err = rebase.StepTx(ctx, job, "report", func(ctx context.Context, tx pgx.Tx) (any, error) {
		if child != nil && child.FinishedAt == nil { // it was retried in the meantime
			return nil, d.watch(ctx, tx, parent, child.ID)
		}
		if child != nil {
			event.Kind = string(child.Status)
		}
		return nil, Happened.SendTx(ctx, d.Queue, tx, parent, event)
	})
	if _, ended := errors.AsType[*rebase.StateError](err); ended || errors.Is(err, rebase.ErrNotFound) {
		return nil // the parent no longer waits
	}
	return err
}
