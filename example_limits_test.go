package rebase_test

import (
	"context"
	"fmt"
	"log"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The urgent mail is enqueued last and starts first. The backfill starts when no mail waits.
func ExampleTaskOptions_priority() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)

	const Reindex, SendMail rebase.Task[string] = "reindex", "send-mail"

	_, err := queue.EnqueueMany(ctx, []rebase.Item{
		Reindex.Item("backfill", nil),
		SendMail.Item("newsletter", nil),
		SendMail.Item("password reset", &rebase.EnqueueOptions{Lane: "urgent"}),
	})
	if err != nil {
		log.Fatal(err)
	}

	report := func(_ context.Context, _ *rebase.Job, what string) error {
		fmt.Println(what)
		return nil
	}
	worker := rebase.NewWorker(queue, &rebase.WorkerOptions{Concurrency: 1})
	Reindex.Handle(worker, report, &rebase.TaskOptions{Priority: -1})
	SendMail.Handle(worker, report, &rebase.TaskOptions{LanePriorities: map[string]int{"urgent": 1}})
	if _, err := worker.RunOnce(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// password reset
	// newsletter
	// backfill
}

// Each customer has a lane, in which five calls may start in a second. Eve has a larger plan, and gets twenty.
// Ada's calls do not use up the rate of Eve's lane.
func ExampleTaskOptions_laneRate() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)

	const CallShop rebase.Task[int] = "call-shop"

	larger := rebase.Limits{Task: string(CallShop), Lane: "eve", Rate: rebase.Rate{Jobs: 20}, Reason: "a larger plan"}
	if err := queue.SetLimits(ctx, larger); err != nil {
		log.Fatal(err)
	}
	for _, customer := range []string{"ada", "eve"} {
		for call := range 2 {
			if _, err := CallShop.Enqueue(ctx, queue, call, &rebase.EnqueueOptions{Lane: customer}); err != nil {
				log.Fatal(err)
			}
		}
	}

	worker := rebase.NewWorker(queue, nil)
	CallShop.Handle(worker, func(_ context.Context, job *rebase.Job, call int) error {
		fmt.Println(job.Lane, "call", call)
		return nil
	}, &rebase.TaskOptions{LaneRate: rebase.Rate{Jobs: 5}})
	if _, err := worker.RunOnce(ctx); err != nil { // waits for the jobs that the rate delays
		log.Fatal(err)
	}
	// Unordered output:
	// ada call 0
	// ada call 1
	// eve call 0
	// eve call 1
}
