package rebase_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/rebasejobs/rebase"
)

// A worker stores the value of each step, so a later run of the job skips the charge. This example has no worker, and only calls the handler.
func ExampleStep() {
	fulfil := func(ctx context.Context, job *rebase.Job, invoice Invoice) error {
		payment, err := rebase.Step(ctx, job, "charge", func(context.Context) (string, error) {
			return fmt.Sprint("payment-", invoice.Number), nil // call the provider with an idempotency key
		})
		if err != nil {
			return err
		}
		_, err = rebase.Step(ctx, job, "send receipt", func(context.Context) (any, error) {
			fmt.Println("receipt for", payment)
			return nil, nil
		})
		return err
	}
	// SendInvoice.Handle(worker, fulfil, &rebase.TaskOptions{PerStep: true})
	fmt.Println(fulfil(context.Background(), &rebase.Job{}, Invoice{Number: 7}))
	// Output:
	// receipt for payment-7
	// <nil>
}

// The handler refunds only after the last try. A worker stores that failure, so no later run makes the deposit. This example has no
// worker, so the tries have no delays.
func ExampleTry() {
	deposit := func(context.Context) (any, error) {
		fmt.Println("deposit")
		return nil, errors.New("the bank does not answer")
	}
	refund := func(context.Context) (any, error) {
		fmt.Println("refund")
		return nil, nil
	}
	transfer := func(ctx context.Context, job *rebase.Job) error {
		_, failed, err := rebase.Try(ctx, job, "deposit", deposit, &rebase.TryOptions{MaxAttempts: 2, Timeout: time.Minute})
		if err != nil || failed == nil {
			return err // also if the job must wait for the next try
		}
		if _, err := rebase.Step(ctx, job, "refund", refund); err != nil {
			return err
		}
		return failed
	}
	// worker.Register("transfer", transfer, &rebase.TaskOptions{PerStep: true})
	fmt.Println(transfer(context.Background(), &rebase.Job{}))
	// Output:
	// deposit
	// deposit
	// refund
	// step "deposit" failed in try 2: the bank does not answer
}
