package rebase_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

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
