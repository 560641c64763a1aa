// Command families is a worker for the task "sale" if the variable TASK is "parents", and otherwise for the children of
// that task. The tests' own workers have the same handlers.
//
// It has the role in the variable ROLE, and ends when its standard input does.
package main

import (
	"context"
	"errors"
	"io"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

const (
	sale     rebase.Workflow[string, string]   = "sale"
	render   rebase.Workflow[string, string]   = "render"
	shipment rebase.Workflow[string, struct{}] = "shipment"
	recalled rebase.Signal[string]             = "recalled"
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
	if os.Getenv("TASK") == "parents" {
		sale.Handle(w, handleSale, nil)
	} else {
		render.Handle(w, handleRender, nil)
		shipment.Handle(w, handleShipment, nil)
	}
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

func handleRender(_ context.Context, _ *rebase.Job, text string) (string, error) {
	return "/" + text, nil
}

// handleShipment ends as its payload says. With any other payload, the shipment stays on its way.
func handleShipment(_ context.Context, _ *rebase.Job, parcel string) (struct{}, error) {
	switch parcel {
	case "succeeded":
		return struct{}{}, nil
	case "failed":
		return struct{}{}, rebase.Permanent(errors.New("lost"))
	case "cancelled":
		return struct{}{}, rebase.ErrCancelled
	}
	return struct{}{}, rebase.Snooze(time.Hour)
}
