package rebase_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A job waits for a signal without holding a slot.
func ExampleSignal() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)
	worker := rebase.NewWorker(queue, nil)

	const PayInvoice rebase.Task[Invoice] = "pay-invoice"
	const Approved rebase.Signal[string] = "approved"

	PayInvoice.Handle(worker, func(ctx context.Context, job *rebase.Job, invoice Invoice) error {
		manager, ok, err := Approved.Await(ctx, job, 72*time.Hour)
		if err != nil {
			return err // also if the job must wait
		}
		if !ok {
			return rebase.Permanent(fmt.Errorf("invoice %d was not approved in time", invoice.Number))
		}
		fmt.Println("invoice", invoice.Number, "is paid, as", manager, "has approved")
		return nil
	}, &rebase.TaskOptions{PerStep: true, Strict: true})

	payment, err := PayInvoice.Enqueue(ctx, queue, Invoice{Number: 7}, nil)
	if err != nil {
		log.Fatal(err)
	}
	if _, err := worker.RunOnce(ctx); err != nil {
		log.Fatal(err)
	}
	waiting, err := queue.Explain(ctx, payment.ID)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("the job waits for", waiting.Awaits.Name)

	// In the handler of the manager's request:
	if err := Approved.Send(ctx, queue, payment.ID, "ann"); err != nil {
		log.Fatal(err)
	}
	if _, err := worker.RunOnce(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// the job waits for approved
	// invoice 7 is paid, as ann has approved
}

// The sender knows only a key. The job ends when it finds no more signals, and a signal that arrives at that moment starts the next job.
func ExampleSignal_SendOrStartTx() {
	var queue *rebase.Queue   // from rebase.New
	var tx pgx.Tx             // your transaction
	var worker *rebase.Worker // from rebase.NewWorker
	ctx := context.Background()

	const Digest rebase.Task[string] = "digest"
	const Commented rebase.Signal[string] = "commented"

	Digest.Handle(worker, func(ctx context.Context, job *rebase.Job, user string) error {
		var comments []string
		for len(comments) < 50 {
			comment, ok, err := Commented.Await(ctx, job, 10*time.Minute)
			if err != nil {
				return err
			}
			if !ok {
				break
			}
			comments = append(comments, comment)
		}
		fmt.Println("mail to", user, comments)
		return nil
	}, &rebase.TaskOptions{PerStep: true, Strict: true})

	item := Digest.Item("ann", &rebase.EnqueueOptions{IdempotencyKey: "ann"})
	if _, err := Commented.SendOrStartTx(ctx, queue, tx, item, "Nice photo!"); err != nil {
		log.Fatal(err)
	}
}

// A subscriber reads what a cancelled job has done, and undoes it.
func ExampleTask_Cancelled() {
	var queue *rebase.Queue   // from rebase.New
	var worker *rebase.Worker // from rebase.NewWorker

	const Collect rebase.Task[Invoice] = "collect"
	const ClosePage rebase.Task[Invoice] = "close-page"

	Collect.Cancelled().Subscribe(worker, ClosePage)
	ClosePage.Handle(worker, func(ctx context.Context, job *rebase.Job, invoice Invoice) error {
		page, ok, err := rebase.StoredStep[string](ctx, queue, job.Source, "payment page")
		if err != nil || !ok {
			return err
		}
		fmt.Println("closing", page, "of invoice", invoice.Number)
		return nil
	}, nil)
}
