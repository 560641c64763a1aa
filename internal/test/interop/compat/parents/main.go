// Command parents is a worker for the tasks "sale" and "permit". Tests build it with the library of each release since commit
// 80c21a6a. The tests' own workers have the same handlers, and the program recipes has the children.
//
// It has the role in the variable ROLE, and ends when its standard input does.
package main

import (
	"context"
	"io"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

const (
	sale     rebase.Workflow[string, string]   = "sale"
	permit   rebase.Workflow[string, string]   = "permit"
	render   rebase.Workflow[string, string]   = "render"
	shipment rebase.Workflow[string, struct{}] = "shipment"
	recalled rebase.Signal[string]             = "recalled"
	granted  rebase.Signal[string]             = "granted"
)

func main() {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // only its end counts
		cancel()
	}()
	config, err := pgxpool.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	config.ConnConfig.RuntimeParams["role"] = os.Getenv("ROLE")
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		log.Fatal(err)
	}
	w := rebase.NewWorker(rebase.New(pool, nil), nil)
	sale.Handle(w, handleSale, nil)
	permit.Handle(w, handlePermit, nil)
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
}

func handleSale(ctx context.Context, job *rebase.Job, parcel string) (string, error) {
	label, err := render.Call(ctx, job, "label", parcel, nil)
	if err != nil {
		return "", err
	}
	shipped, err := shipment.Start(ctx, job, "ship", parcel, nil)
	if err != nil {
		return "", err
	}
	var reason string
	first, err := job.Select(ctx, "outcome", time.Hour, recalled.Into(&reason), shipped)
	if err != nil {
		return "", err
	}
	if first == recalled {
		return label + " " + reason, nil
	}
	_, failed, err := shipped.Await(ctx, job)
	if failed != nil {
		return label + " lost", nil
	}
	return label + " arrived", err
}

// The result of handlePermit shows which library has stored the step.
func handlePermit(ctx context.Context, job *rebase.Job, _ string) (string, error) {
	mail, err := rebase.Step(ctx, job, "mail", func(context.Context) (string, error) { return "released", nil })
	if err != nil {
		return "", err
	}
	by, _, err := granted.Await(ctx, job, 0)
	return mail + " " + by, err
}
