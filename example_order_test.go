package rebase_test

import (
	"context"
	"fmt"
	"log"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The worker has five slots, but it posts the entries of an account one at a time, in the order of their enqueues.
func ExampleEnqueueOptions_sequence() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)

	const PostEntry rebase.Task[int] = "post-entry"

	for _, cents := range []int{500, -200, -300} {
		if _, err := PostEntry.Enqueue(ctx, queue, cents, &rebase.EnqueueOptions{Sequence: "account-7"}); err != nil {
			log.Fatal(err)
		}
	}

	worker := rebase.NewWorker(queue, nil)
	PostEntry.Handle(worker, func(_ context.Context, job *rebase.Job, cents int) error {
		fmt.Printf("%s: %+d\n", job.Sequence, cents)
		return nil
	}, nil)
	if _, err := worker.RunOnce(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// account-7: +500
	// account-7: -200
	// account-7: -300
}

// The mail starts when both files have been rendered, and reads the results of their jobs.
func ExampleEnqueueOptions_after() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)

	const Render, SendMail rebase.Task[string] = "render", "send-mail"

	invoice, err := Render.Enqueue(ctx, queue, "invoice", nil)
	if err != nil {
		log.Fatal(err)
	}
	label, err := Render.Enqueue(ctx, queue, "label", nil)
	if err != nil {
		log.Fatal(err)
	}
	_, err = SendMail.Enqueue(ctx, queue, "ada@example.org", &rebase.EnqueueOptions{After: []int64{invoice.ID, label.ID}})
	if err != nil {
		log.Fatal(err)
	}

	worker := rebase.NewWorker(queue, nil)
	Render.Handle(worker, func(_ context.Context, job *rebase.Job, name string) error {
		return job.SetResult(name + ".pdf")
	}, nil)
	SendMail.Handle(worker, func(ctx context.Context, job *rebase.Job, to string) error {
		for _, id := range job.After {
			rendered, err := queue.Job(ctx, id)
			if err != nil {
				return err
			}
			fmt.Printf("attach %s\n", rendered.Result)
		}
		fmt.Println("send to", to)
		return nil
	}, nil)
	if _, err := worker.RunOnce(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// attach "invoice.pdf"
	// attach "label.pdf"
	// send to ada@example.org
}
