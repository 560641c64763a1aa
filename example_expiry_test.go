package rebase_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A code for a login is useless after a few minutes. Here the first job waits for a worker for longer than it may.
func ExampleEnqueueOptions_expiresIn() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)

	const SendCode rebase.Task[string] = "send-code"

	late, err := SendCode.Enqueue(ctx, queue, "ada", &rebase.EnqueueOptions{ExpiresIn: time.Millisecond})
	if err != nil {
		log.Fatal(err)
	}
	if _, err := SendCode.Enqueue(ctx, queue, "eve", &rebase.EnqueueOptions{ExpiresIn: 10 * time.Minute}); err != nil {
		log.Fatal(err)
	}

	worker := rebase.NewWorker(queue, nil)
	SendCode.Handle(worker, func(_ context.Context, _ *rebase.Job, user string) error {
		fmt.Println("sending a code to", user)
		return nil
	}, nil)
	if _, err := worker.RunOnce(ctx); err != nil { // a service calls Run instead
		log.Fatal(err)
	}

	job, err := queue.Job(ctx, late.ID)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s: %s, after %d attempts\n", job.Status, job.LastError, job.Attempts)
	// Output:
	// sending a code to eve
	// cancelled: expired, after 0 attempts
}
