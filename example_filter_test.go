package rebase_test

import (
	"context"
	"fmt"
	"log"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A customer has closed the account, so the service cancels the reminders that have this customer in their payload.
func ExampleFilter_payload() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)

	type Reminder struct {
		Customer int    `json:"customer"`
		Text     string `json:"text"`
	}
	const Remind rebase.Task[Reminder] = "remind"
	for _, r := range []Reminder{{7, "renew"}, {70, "renew"}, {7, "pay"}} {
		if _, err := Remind.Enqueue(ctx, queue, r, nil); err != nil {
			log.Fatal(err)
		}
	}

	ofCustomer := rebase.Filter{Task: string(Remind), Payload: map[string]any{"customer": 7}}
	if _, err := queue.CancelAll(ctx, ofCustomer, "the account was closed"); err != nil {
		log.Fatal(err)
	}

	for job, err := range queue.Jobs(ctx, rebase.Filter{}) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(job.Status, string(job.Payload))
	}
	// Output:
	// cancelled {"text": "renew", "customer": 7}
	// pending {"text": "renew", "customer": 70}
	// cancelled {"text": "pay", "customer": 7}
}
