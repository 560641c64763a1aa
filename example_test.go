// Examples for the package's documentation. The examples with an Output run. The others are only compiled.
package rebase_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

// Invoice is the payload that the examples enqueue.
type Invoice struct {
	Number int `json:"number"`
}

// SendInvoice is the task that the examples enqueue and handle.
const SendInvoice rebase.Task[Invoice] = "send-invoice"

// Jobs that cannot be stored are rejected before any SQL is sent. This example therefore works
// without a server.
func ExamplePayloadError() {
	pool, err := pgxpool.New(context.Background(), "postgres://nobody@127.0.0.1:1/nothing")
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()
	queue := rebase.New(pool, nil)
	_, err = queue.EnqueueMany(context.Background(), []rebase.Item{
		{Task: "import", Payload: "fine"},
		{Task: "import", Payload: "a NUL: \x00"},
	})
	if refused, ok := errors.AsType[*rebase.PayloadError](err); ok {
		fmt.Println("item", refused.Index, "task", refused.Task, "field", refused.Field)
	}
	// Output: item 1 task import field payload
}

func ExampleExponential() {
	backoff := rebase.Exponential(time.Second, 5, time.Hour) // the default
	for _, attempt := range []int{1, 2, 3} {
		least := time.Duration(1<<63 - 1)
		for range 1000 {
			least = min(least, backoff(attempt))
		}
		fmt.Println(attempt, least.Round(time.Second))
	}
	fmt.Println(backoff(100) > 48*time.Minute, backoff(100) <= time.Hour)
	// Output:
	// 1 1s
	// 2 5s
	// 3 25s
	// true true
}

// A custom Backoff. The worker does not add jitter to its result.
func ExampleBackoff() {
	var backoff rebase.Backoff = func(attempt int) time.Duration { return time.Duration(attempt) * time.Minute }
	fmt.Println(backoff(1), backoff(3))
	// Output: 1m0s 3m0s
}

func ExamplePermanent() {
	errNoSuchCustomer := errors.New("no such customer")
	err := rebase.Permanent(errNoSuchCustomer) // returned by a handler: no further attempt
	fmt.Println(err, errors.Is(err, errNoSuchCustomer))
	// Output: no such customer true
}

// A handler that calls an HTTP service returns an error that depends on the response.
func ExampleHandler() {
	var worker *rebase.Worker // from rebase.NewWorker

	worker.Register("send-invoice", func(ctx context.Context, job *rebase.Job) error {
		var p struct{ Key string } // the enqueuer has drawn it with rand.Text
		if err := json.Unmarshal(job.Payload, &p); err != nil {
			return rebase.Permanent(err)
		}
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://api.example/invoices", nil)
		if err != nil {
			return rebase.Permanent(err) // another attempt would fail in the same way
		}
		req.Header.Set("Idempotency-Key", p.Key) // job.ID could repeat after a failover
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err // the job runs again after the backoff
		}
		defer resp.Body.Close()
		switch resp.StatusCode {
		case http.StatusOK:
			return nil
		case http.StatusAccepted:
			return rebase.Snooze(time.Minute) // the service is not done: ask again later
		case http.StatusTooManyRequests:
			return rebase.RateLimited(10*time.Minute, errors.New(resp.Status)) // also delays the task's other jobs
		case http.StatusGone:
			return rebase.ErrCancelled // the job is no longer needed
		}
		return errors.New(resp.Status)
	}, nil)
}

// A long handler returns when its context ends.
func ExampleHandler_cause() {
	var worker *rebase.Worker // from rebase.NewWorker

	worker.Register("send-invoice", func(ctx context.Context, job *rebase.Job) error {
		select {
		case <-time.After(time.Hour):
			return nil
		case <-ctx.Done():
			// The cause is ErrTimeout, ErrCancelled, ErrLeaseLost or ErrShutdown. After ErrShutdown,
			// an error uses no attempt.
			return context.Cause(ctx)
		}
	}, nil)
}

// Each task that subscribes to the topic gets a job for each event.
func ExampleTopic() {
	var queue *rebase.Queue   // from rebase.New
	var tx pgx.Tx             // your transaction
	var worker *rebase.Worker // from rebase.NewWorker
	ctx := context.Background()
	invoice := Invoice{Number: 7}

	const InvoicePaid rebase.Topic[Invoice] = "invoice.paid"
	const SendReceipt rebase.Task[Invoice] = "send-receipt"

	_, err := InvoicePaid.PublishTx(ctx, queue, tx, invoice, nil)
	if err != nil {
		log.Fatal(err)
	}

	// In another service:
	InvoicePaid.Subscribe(worker, SendReceipt)
	SendReceipt.Handle(worker, func(ctx context.Context, job *rebase.Job, invoice Invoice) error {
		return nil
	}, nil)
}

func ExampleSQL() {
	var queue *rebase.Queue // from rebase.New
	var db *sql.DB          // your database
	ctx := context.Background()

	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer tx.Rollback()
	if _, err := SendInvoice.EnqueueTx(ctx, queue, rebase.SQL(tx), Invoice{7}, nil); err != nil {
		log.Fatal(err)
	}
	if err := tx.Commit(); err != nil {
		log.Fatal(err)
	}
}

// An operator limits the calls of a service without a deploy.
func ExampleQueue_SetLimits() {
	var queue *rebase.Queue // from rebase.New
	ctx := context.Background()

	err := queue.SetLimits(ctx, rebase.Limits{
		Task: string(SendInvoice), Rate: rebase.Rate{Jobs: 10, Per: time.Minute}, Reason: "ada: the mail server is slow",
	})
	if err != nil {
		log.Fatal(err)
	}
}

// Redrive runs the dead letters of a task again, after the cause is fixed.
func ExampleQueue_Redrive() {
	var queue *rebase.Queue // from rebase.New
	ctx := context.Background()

	dead := rebase.Filter{Status: rebase.StatusFailed, Task: string(SendInvoice)}
	for job, err := range queue.Jobs(ctx, dead) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(job.ID, job.Attempts, job.LastError)
	}
	n, err := queue.Redrive(ctx, dead, 100)
	fmt.Println(n, "are pending again")
	if err != nil {
		log.Fatal(err)
	}
}

// Count with the same filter is a preview of the cancellation.
func ExampleQueue_CancelAll() {
	var queue *rebase.Queue // from rebase.New
	ctx := context.Background()

	acme := rebase.Filter{Task: string(SendInvoice), Lane: "acme", Status: rebase.StatusPending}
	preview, err := queue.Count(ctx, acme)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("would cancel", preview[rebase.StatusPending])

	n, err := queue.CancelAll(ctx, acme, "the account was closed")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("cancelled", n)
}

// Archive copies jobs into another table, in the transaction that deletes them.
func ExampleRetention() {
	var queue *rebase.Queue // from rebase.New
	ctx := context.Background()

	worker := rebase.NewWorker(queue, &rebase.WorkerOptions{Retention: rebase.Retention{
		Succeeded: 24 * time.Hour,
		Failed:    -1, // kept indefinitely
		Archive: func(ctx context.Context, tx pgx.Tx, jobs []*rebase.Job) error {
			for _, job := range jobs {
				if _, err := tx.Exec(ctx, `insert into job_archive (id, task, payload) values ($1, $2, $3)`, job.ID, job.Task, job.Payload); err != nil {
					return err
				}
			}
			return nil
		},
	}})
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
}

// Several processes can declare the same schedule. Each slot creates one job.
func ExampleWorker_Schedule() {
	var worker *rebase.Worker // from rebase.NewWorker

	worker.Schedule(rebase.Schedule{ID: "report", Cron: "0 6 * * 1-5", Zone: "Europe/Berlin", Task: "report"})
}

// A schedule that is not valid is rejected before any SQL is sent. 30 February does not exist.
func ExampleScheduleError() {
	pool, err := pgxpool.New(context.Background(), "postgres://nobody@127.0.0.1:1/nothing")
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()
	err = rebase.New(pool, nil).SetSchedule(context.Background(), rebase.Schedule{ID: "never", Cron: "0 6 30 2 *", Task: "report"})
	if refused, ok := errors.AsType[*rebase.ScheduleError](err); ok {
		fmt.Println("schedule", refused.ID, "field", refused.Field)
	}
	// Output: schedule never field cron
}

func ExampleMiddleware() {
	var queue *rebase.Queue // from rebase.New
	ctx := context.Background()

	timed := func(next rebase.Handler) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error {
			began := time.Now()
			defer func() { log.Printf("%s: job %d took %v", job.Task, job.ID, time.Since(began)) }()
			return next(ctx, job)
		}
	}
	worker := rebase.NewWorker(queue, &rebase.WorkerOptions{Middleware: []rebase.Middleware{timed}})
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
}
