package rebase_test

import (
	"context"
	"fmt"
	"log"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A user and the job for the welcome mail are stored in one round trip. The second sign-up fails, and so has no job.
func ExampleQueue_EnqueueInBatch() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	if _, err := pool.Exec(ctx, `create table users (email text primary key)`); err != nil {
		log.Fatal(err)
	}
	queue := rebase.New(pool, nil)

	const SendWelcome rebase.Task[string] = "send-welcome"

	signUp := func(email string) error {
		batch := new(pgx.Batch)
		batch.Queue(`insert into users (email) values ($1)`, email)
		if _, err := queue.EnqueueInBatch(ctx, batch, SendWelcome.Item(email, nil)); err != nil {
			return err
		}
		return pool.SendBatch(ctx, batch).Close()
	}
	for range 2 {
		fmt.Println("signed up:", signUp("ada@example.org") == nil)
	}

	worker := rebase.NewWorker(queue, nil)
	SendWelcome.Handle(worker, func(_ context.Context, _ *rebase.Job, email string) error {
		fmt.Println("welcome,", email)
		return nil
	}, nil)
	if _, err := worker.RunOnce(ctx); err != nil { // a service calls Run instead
		log.Fatal(err)
	}
	// Output:
	// signed up: true
	// signed up: false
	// welcome, ada@example.org
}
