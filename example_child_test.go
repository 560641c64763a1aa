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

// A workflow calls another one, and uses its result.
func ExampleWorkflow_Call() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)
	worker := rebase.NewWorker(queue, nil)

	const Publish, Render rebase.Workflow[string, string] = "publish", "render"

	Render.Handle(worker, func(ctx context.Context, job *rebase.Job, title string) (string, error) {
		return "/" + title + ".html", nil
	}, nil)
	Publish.Handle(worker, func(ctx context.Context, job *rebase.Job, title string) (string, error) {
		address, err := Render.Call(ctx, job, "render", title, nil)
		if err != nil {
			return "", err // also if the job must wait
		}
		return "published at " + address, nil
	}, &rebase.TaskOptions{PerStep: true, Strict: true})

	article, err := Publish.Task().Enqueue(ctx, queue, "news", nil)
	if err != nil {
		log.Fatal(err)
	}
	if _, err := worker.RunOnce(ctx); err != nil {
		log.Fatal(err)
	}
	ended, err := queue.Wait(ctx, article.ID)
	if err != nil {
		log.Fatal(err)
	}
	result, err := Publish.Result(ended)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(result)
	// Output: published at /news.html
}

// Children run in parallel. Their parent collects the results, and tolerates a failure.
func ExampleWorkflow_Start() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)
	worker := rebase.NewWorker(queue, nil)

	const Compare rebase.Task[[]string] = "compare"
	const Quote rebase.Workflow[string, int] = "quote"

	Quote.Handle(worker, func(ctx context.Context, job *rebase.Job, carrier string) (int, error) {
		price, ok := map[string]int{"rail": 40, "road": 55}[carrier]
		if !ok {
			return 0, rebase.Permanent(errors.New("no such route"))
		}
		return price, nil
	}, nil)
	Compare.Handle(worker, func(ctx context.Context, job *rebase.Job, carriers []string) error {
		var quotes []rebase.Child[int]
		for _, carrier := range carriers {
			quote, err := Quote.Start(ctx, job, carrier, carrier, nil) // each child needs its own name
			if err != nil {
				return err
			}
			quotes = append(quotes, quote)
		}
		prices := map[string]int{}
		for i, quote := range quotes {
			price, failed, err := quote.Await(ctx, job)
			if err != nil {
				return err // also if the job must wait
			}
			if failed == nil {
				prices[carriers[i]] = price
			}
		}
		fmt.Println(prices)
		return nil
	}, &rebase.TaskOptions{PerStep: true, Strict: true})

	if _, err := Compare.Enqueue(ctx, queue, []string{"rail", "sea", "road"}, nil); err != nil {
		log.Fatal(err)
	}
	if _, err := worker.RunOnce(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: map[rail:40 road:55]
}

// A delivery waits for its shipment, a withdrawal or a deadline. If it cancels itself, its shipment is also cancelled.
func ExampleJob_Select() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)
	worker := rebase.NewWorker(queue, nil)

	const Deliver rebase.Task[int] = "deliver"
	const Ship rebase.Workflow[int, struct{}] = "ship"
	const Withdrawn rebase.Signal[string] = "withdrawn"

	Ship.Handle(worker, func(ctx context.Context, job *rebase.Job, order int) (struct{}, error) {
		return struct{}{}, job.Sleep(ctx, "on its way", 48*time.Hour)
	}, nil)
	Deliver.Handle(worker, func(ctx context.Context, job *rebase.Job, order int) error {
		shipment, err := Ship.Start(ctx, job, "ship", order, nil)
		if err != nil {
			return err
		}
		var reason string
		first, err := job.Select(ctx, "outcome", 7*24*time.Hour, Withdrawn.Into(&reason), shipment)
		if err != nil {
			return err // also if the job must wait
		}
		switch first {
		case Withdrawn:
			fmt.Println("withdrawn:", reason)
			return rebase.ErrCancelled
		case nil:
			fmt.Println("too late")
			return rebase.ErrCancelled
		}
		_, failed, err := shipment.Await(ctx, job) // returns immediately
		if failed != nil {
			return failed
		}
		return err
	}, &rebase.TaskOptions{PerStep: true, Strict: true})

	delivery, err := Deliver.Enqueue(ctx, queue, 7, nil)
	if err != nil {
		log.Fatal(err)
	}
	if _, err := worker.RunOnce(ctx); err != nil {
		log.Fatal(err)
	}

	// In the handler of the customer's request:
	if err := Withdrawn.Send(ctx, queue, delivery.ID, "ordered twice"); err != nil {
		log.Fatal(err)
	}
	if _, err := worker.RunOnce(ctx); err != nil {
		log.Fatal(err)
	}
	for child, err := range queue.Jobs(ctx, rebase.Filter{Parent: delivery.ID}) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(child.Task, "is", child.Status)
	}
	// Output:
	// withdrawn: ordered twice
	// ship is cancelled
}

// A delivery passes on each new address while its shipment is under way.
func ExampleJob_Select_loop() {
	ctx := context.Background()
	pool, closeDatabase := pgtest.ForExample() // in a service, your own pool
	defer closeDatabase()
	queue := rebase.New(pool, nil)
	worker := rebase.NewWorker(queue, nil)

	const Deliver rebase.Task[int] = "deliver"
	const Ship rebase.Workflow[int, struct{}] = "ship"
	const Moved rebase.Signal[string] = "moved"

	Ship.Handle(worker, func(ctx context.Context, job *rebase.Job, order int) (struct{}, error) {
		return struct{}{}, job.Sleep(ctx, "on its way", 48*time.Hour)
	}, nil)
	Deliver.Handle(worker, func(ctx context.Context, job *rebase.Job, order int) error {
		shipment, err := Ship.Start(ctx, job, "ship", order, nil)
		if err != nil {
			return err
		}
		for round := 1; ; round++ {
			var address string
			first, err := job.Select(ctx, "event", 7*24*time.Hour, shipment, Moved.Into(&address))
			if err != nil {
				return err // also if the job must wait
			}
			switch first {
			case shipment:
				_, failed, err := shipment.Await(ctx, job)
				if failed != nil {
					return failed
				}
				return err
			case nil: // a week without an event
				return rebase.ErrCancelled
			}
			_, err = rebase.Step(ctx, job, fmt.Sprint("redirect ", round), func(context.Context) (any, error) {
				fmt.Println("redirected to", address)
				return nil, nil
			})
			if err != nil {
				return err
			}
		}
	}, &rebase.TaskOptions{PerStep: true, Strict: true, Version: 1})

	delivery, err := Deliver.Enqueue(ctx, queue, 7, nil)
	if err != nil {
		log.Fatal(err)
	}
	for _, address := range []string{"Bath", "York"} {
		if err := Moved.Send(ctx, queue, delivery.ID, address); err != nil {
			log.Fatal(err)
		}
		if _, err := worker.RunOnce(ctx); err != nil {
			log.Fatal(err)
		}
	}
	// Output:
	// redirected to Bath
	// redirected to York
}
