package rebase_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A worker runs only the jobs of the tasks for which it has a handler. The invoice waits for another worker.
func ExampleNewWorker() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)

	const SendWelcome, SendInvoice rebase.Task[string] = "send-welcome", "send-invoice"

	_, err := queue.EnqueueMany(ctx, []rebase.Item{SendWelcome.Item("ada@example.org", nil), SendInvoice.Item("eve@example.org", nil)})
	if err != nil {
		log.Fatal(err)
	}

	worker := rebase.NewWorker(queue, &rebase.WorkerOptions{Concurrency: 10}) // jobs at a time
	SendWelcome.Handle(worker, func(_ context.Context, _ *rebase.Job, email string) error {
		fmt.Println("welcome,", email)
		return nil
	}, nil)
	attempts, err := worker.RunOnce(ctx) // a service calls Run instead
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("attempts:", attempts)
	// Output:
	// welcome, ada@example.org
	// attempts: 1
}

// The handler's result determines what happens to the job. Here one mail is sent, and the other one fails for good.
func ExampleTask_Handle() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)

	const SendWelcome rebase.Task[string] = "send-welcome"

	worker := rebase.NewWorker(queue, nil)
	SendWelcome.Handle(worker, func(_ context.Context, _ *rebase.Job, email string) error {
		if email == "" {
			return rebase.Permanent(errors.New("no address")) // after any other error, the job would run again
		}
		return nil
	}, &rebase.TaskOptions{MaxAttempts: 5, Timeout: time.Minute})

	for _, email := range []string{"ada@example.org", ""} {
		if _, err := SendWelcome.Enqueue(ctx, queue, email, nil); err != nil {
			log.Fatal(err)
		}
	}
	if _, err := worker.RunOnce(ctx); err != nil {
		log.Fatal(err)
	}

	for job, err := range queue.Jobs(ctx, rebase.Filter{}) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s %s in attempt %d\n", job.Payload, job.Status, job.Attempts)
	}
	// Output:
	// "ada@example.org" succeeded in attempt 1
	// "" failed in attempt 1
}

// The Job contains the number of the attempt, and the error of the previous one.
func ExampleJob() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)

	const SendWelcome rebase.Task[string] = "send-welcome"

	if _, err := SendWelcome.Enqueue(ctx, queue, "ada@example.org", nil); err != nil {
		log.Fatal(err)
	}

	noDelay := func(int) time.Duration { return 0 } // so that the example does not wait
	worker := rebase.NewWorker(queue, nil)
	SendWelcome.Handle(worker, func(_ context.Context, job *rebase.Job, _ string) error {
		fmt.Printf("attempt %d of %d, last error %q\n", job.Attempts, job.MaxAttempts, job.LastError)
		if job.Attempts == 1 {
			return errors.New("the mail server is busy")
		}
		return nil
	}, &rebase.TaskOptions{Backoff: noDelay})
	if _, err := worker.RunOnce(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// attempt 1 of 3, last error ""
	// attempt 2 of 3, last error "the mail server is busy"
}

// The credit and the end of its job are committed together, so no crash can credit the account twice.
func ExampleJob_CompleteTx() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)
	if _, err := pool.Exec(ctx, `create table account as select 0 as cents`); err != nil {
		log.Fatal(err)
	}

	const Credit rebase.Task[int] = "credit"

	enqueued, err := Credit.Enqueue(ctx, queue, 500, nil)
	if err != nil {
		log.Fatal(err)
	}

	worker := rebase.NewWorker(queue, nil)
	Credit.Handle(worker, func(ctx context.Context, job *rebase.Job, cents int) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, `update account set cents = cents + $1`, cents); err != nil {
				return err
			}
			return job.CompleteTx(ctx, tx) // the last statement before the commit
		})
	}, nil)
	if _, err := worker.RunOnce(ctx); err != nil {
		log.Fatal(err)
	}

	job, err := queue.Job(ctx, enqueued.ID)
	if err != nil {
		log.Fatal(err)
	}
	var cents int
	if err := pool.QueryRow(ctx, `select cents from account`).Scan(&cents); err != nil {
		log.Fatal(err)
	}
	fmt.Printf("the job has %s, and the account has %d cents\n", job.Status, cents)
	// Output: the job has succeeded, and the account has 500 cents
}

// A checkpoint is committed together with the work before it. The first attempt fails in March, and the second one continues there.
func ExampleJob_SaveTx() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)
	if _, err := pool.Exec(ctx, `create table closed_months (month int primary key)`); err != nil {
		log.Fatal(err)
	}

	const CloseUntil rebase.Task[time.Month] = "close-until"

	if _, err := CloseUntil.Enqueue(ctx, queue, time.April, nil); err != nil {
		log.Fatal(err)
	}

	noDelay := func(int) time.Duration { return 0 } // so that the example does not wait
	worker := rebase.NewWorker(queue, nil)
	CloseUntil.Handle(worker, func(ctx context.Context, job *rebase.Job, last time.Month) error {
		month := time.January
		if err := job.Saved(&month); err != nil { // without a checkpoint, month does not change
			return err
		}
		for ; month <= last; month++ {
			if month == time.March && job.Attempts == 1 {
				return errors.New("the bank does not answer")
			}
			err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
				if _, err := tx.Exec(ctx, `insert into closed_months (month) values ($1)`, int(month)); err != nil {
					return err
				}
				return job.SaveTx(ctx, tx, month+1)
			})
			if err != nil {
				return err
			}
			fmt.Println("attempt", job.Attempts, "closed", month)
		}
		return nil
	}, &rebase.TaskOptions{Backoff: noDelay})
	if _, err := worker.RunOnce(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// attempt 1 closed January
	// attempt 1 closed February
	// attempt 2 closed March
	// attempt 2 closed April
}

// The worker enqueues a report each Monday at 06:00 in Berlin. Several processes can declare the same schedule, and each slot still
// creates one job.
func ExampleTask_Schedule() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)

	const SendReport rebase.Task[string] = "send-report"

	worker := rebase.NewWorker(queue, nil)
	SendReport.Handle(worker, func(_ context.Context, job *rebase.Job, to string) error {
		log.Println("sending the report of", job.Slot, "to", to)
		return nil
	}, nil)
	SendReport.Schedule(worker, rebase.Schedule{ID: "weekly-report", Cron: "0 6 * * 1", Zone: "Europe/Berlin"}, "ada@example.org")
	if _, err := worker.RunOnce(ctx); err != nil { // stores the schedule; a service calls Run instead
		log.Fatal(err)
	}

	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		log.Fatal(err)
	}
	for s, err := range queue.Schedules(ctx) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(s.ID, "runs next on", s.NextRunAt.In(berlin).Format("Monday at 15:04"))
	}
	// Output: weekly-report runs next on Monday at 06:00
}

// Run works until the service gets Ctrl-C or SIGTERM. The handler that is running at that time can finish its job.
func ExampleWorker_Run() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)

	const SendWelcome rebase.Task[string] = "send-welcome"

	if _, err := SendWelcome.Enqueue(ctx, queue, "ada@example.org", nil); err != nil {
		log.Fatal(err)
	}

	worker := rebase.NewWorker(queue, &rebase.WorkerOptions{ShutdownTimeout: 30 * time.Second})
	SendWelcome.Handle(worker, func(_ context.Context, _ *rebase.Job, email string) error {
		stop() // only in this example: it ends the context of Run, as a signal does
		fmt.Println("welcome,", email)
		return nil
	}, nil)

	err := worker.Run(ctx)
	if left, ok := errors.AsType[*rebase.ShutdownError](err); ok {
		fmt.Println(len(left.Running), "handlers did not stop in time; their jobs will run again")
	} else if err != nil {
		log.Fatal(err)
	}
	fmt.Println("the worker has stopped")
	// Output:
	// welcome, ada@example.org
	// the worker has stopped
}

// A handler writes a log, which stays with its job.
func ExampleJob_Output() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)
	worker := rebase.NewWorker(queue, nil)

	const Import rebase.Task[[]string] = "import"
	Import.Handle(worker, func(ctx context.Context, job *rebase.Job, files []string) error {
		out := job.Output(ctx)
		for _, file := range files {
			fmt.Fprintln(out, "imported", file)
		}
		return nil
	}, nil)

	job, err := Import.Enqueue(ctx, queue, []string{"north.csv", "south.csv"}, nil)
	if err != nil {
		log.Fatal(err)
	}
	if _, err := worker.RunOnce(ctx); err != nil {
		log.Fatal(err)
	}
	for piece, err := range queue.Output(ctx, job.ID) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Print(piece.Text)
	}
	// Output:
	// imported north.csv
	// imported south.csv
}

// A follower gets the text while the job runs. It replaces the text of a failed run by that of the retry.
func ExampleQueue_Follow() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)
	worker := rebase.NewWorker(queue, nil)

	const Answer rebase.Task[string] = "answer"
	Answer.Handle(worker, func(ctx context.Context, job *rebase.Job, question string) error {
		out := job.Output(ctx)
		fmt.Fprint(out, "The answer ")
		if job.Runs == 1 {
			return errors.New("connection reset")
		}
		fmt.Fprint(out, "is 42.")
		return nil
	}, &rebase.TaskOptions{Backoff: func(int) time.Duration { return 100 * time.Millisecond }})
	stopped := make(chan error)
	go func() { stopped <- worker.Run(ctx) }() // it can also run in another process

	job, err := Answer.Enqueue(ctx, queue, "What is six times seven?", nil)
	if err != nil {
		log.Fatal(err)
	}
	run, text := 0, ""
	for piece, err := range queue.Follow(ctx, job.ID) { // until the job has ended
		if err != nil {
			log.Fatal(err)
		}
		if piece.Run > run {
			run, text = piece.Run, ""
		}
		if piece.Run == run {
			text += piece.Text
		}
	}
	fmt.Printf("run %d: %s\n", run, text)

	stop()
	if err := <-stopped; err != nil {
		log.Fatal(err)
	}
	// Output: run 2: The answer is 42.
}

// jobLog adds the job's id to each line that is logged with the context of a handler.
type jobLog struct{ slog.Handler }

func (h jobLog) Handle(ctx context.Context, line slog.Record) error {
	if job := rebase.JobFrom(ctx); job != nil {
		line = line.Clone()
		line.AddAttrs(slog.Int64("job_id", job.ID))
	}
	return h.Handler.Handle(ctx, line)
}

func (h jobLog) WithAttrs(attrs []slog.Attr) slog.Handler { return jobLog{h.Handler.WithAttrs(attrs)} }
func (h jobLog) WithGroup(name string) slog.Handler       { return jobLog{h.Handler.WithGroup(name)} }

// Code that has only a context logs the id of its job.
func ExampleJobFrom() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)

	withoutTime := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}
	logger := slog.New(jobLog{slog.NewTextHandler(os.Stdout, &slog.HandlerOptions{ReplaceAttr: withoutTime})})

	const SendWelcome rebase.Task[string] = "send-welcome"
	if _, err := SendWelcome.Enqueue(ctx, queue, "ada@example.org", nil); err != nil {
		log.Fatal(err)
	}
	logger.InfoContext(ctx, "signed up")

	worker := rebase.NewWorker(queue, nil)
	SendWelcome.Handle(worker, func(ctx context.Context, _ *rebase.Job, _ string) error {
		logger.InfoContext(ctx, "mail sent")
		return nil
	}, nil)
	if _, err := worker.RunOnce(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// level=INFO msg="signed up"
	// level=INFO msg="mail sent" job_id=1
}

// One call gets all three jobs. The function fails one of them, and the others succeed.
func ExampleTask_HandleBatch() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, &rebase.Options{Logger: slog.New(slog.DiscardHandler)})

	const Index rebase.Task[string] = "index"

	_, err := queue.EnqueueMany(ctx, []rebase.Item{Index.Item("apples", nil), Index.Item("", nil), Index.Item("pears", nil)})
	if err != nil {
		log.Fatal(err)
	}

	worker := rebase.NewWorker(queue, nil)
	Index.HandleBatch(worker, func(_ context.Context, batch rebase.Batch[string]) error {
		var request []string
		for _, j := range batch {
			if j.Payload == "" {
				j.Err = rebase.Permanent(errors.New("the document is empty"))
				continue
			}
			request = append(request, j.Payload)
		}
		fmt.Println("one request with", len(request), "of", len(batch), "documents")
		return nil
	}, &rebase.BatchOptions{Size: 500})
	if _, err := worker.RunOnce(ctx); err != nil { // a service calls Run instead
		log.Fatal(err)
	}
	// Output: one request with 2 of 3 documents
}
