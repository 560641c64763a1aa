// Command recipes is a worker for the deprecated recipes of examples/patterns. Tests build it with the library and the
// recipes of the releases, and with today's.
//
// It has the role in the variable ROLE, and ends when its standard input does.
package main

//lint:file-ignore SA1019 Deprecated functions must keep working.

import (
	"context"
	"errors"
	"io"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/examples/patterns"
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
	patterns.Publish.Handle(w, patterns.Publisher{Queue: q}.Handle, nil)
	patterns.Render.Handle(w, render, nil)
	patterns.Offer.Handle(w, patterns.HandleOffer, nil)
	deliveries := patterns.Deliveries{Queue: q}
	patterns.Delivery.Handle(w, deliveries.Handle, nil)
	patterns.Watch.Handle(w, deliveries.Report, nil)
	patterns.Shipment.Handle(w, ship, nil)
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
