// Webhook sends an event to four customers of a shop after an order was paid.
//
// The customers subscribe to the events of orders. The shop publishes an event in the transaction
// that writes the order, so the deliveries exist if and only if the order exists. The customers
// show four cases:
//
//	books     handles the event, and fails before it replies. It gets the event again, with the
//	          same id, and drops it.
//	flowers   is down for a while. Its delivery is retried until it succeeds.
//	moved     redirects to a private service at 127.0.0.1. The redirect is not followed, and the
//	          delivery becomes a dead letter.
//	inside    has the address of that private service. The shop sends no request.
//
// The program prints each attempt, and then the end of each delivery.
//
//	go run ./examples/webhook
package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/rebasejobs/rebase/examples/internal/exampledb"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := start(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "webhook:", err)
		os.Exit(1)
	}
}

func start(ctx context.Context) error {
	url, closeDB, err := exampledb.Open(ctx)
	if err != nil {
		return err
	}
	defer closeDB()
	return run(ctx, url, os.Stdout, slog.New(slog.DiscardHandler))
}
