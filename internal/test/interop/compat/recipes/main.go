// Command recipes is a worker for the recipes that examples/patterns had at commit 52063534. Users have copied them, so child.go,
// first.go and watch.go must not change. Tests build it with the library of the releases and with today's.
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
	q := rebase.New(pool, nil)
	w := rebase.NewWorker(q, nil)
	Publish.Handle(w, Publisher{Queue: q}.Handle, nil)
	Render.Handle(w, render, nil)
	Offer.Handle(w, HandleOffer, nil)
	deliveries := Deliveries{Queue: q}
	Delivery.Handle(w, deliveries.Handle, nil)
	Watch.Handle(w, deliveries.Report, nil)
	Shipment.Handle(w, ship, nil)
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
}

func render(_ context.Context, job *rebase.Job, text string) error { return job.SetResult("/" + text) }

// ship ends as its payload says. With any other payload, the shipment stays on its way.
func ship(_ context.Context, _ *rebase.Job, parcel string) error {
	switch parcel {
	case "succeeded":
		return nil
	case "failed":
		return rebase.Permanent(errors.New("lost"))
	case "cancelled":
		return rebase.ErrCancelled
	}
	return rebase.Snooze(time.Hour)
}
