// Outbox sends events from PostgreSQL transactions to NATS JetStream.
//
// A shop writes an order and enqueues two jobs in one transaction. They publish the events
// "orders.placed" and "orders.paid" to a stream, in this order. Three orders show what
// this guarantees:
//
//	order 1   is committed, and its events are published
//	order 2   is rolled back, so that it has no event
//	order 3   is committed. Its publisher is killed after the publish and before the end of
//	          the job. The job runs again, and the stream still has the event once,
//	          before the order's second event.
//
// The program prints each step, and then the messages of the stream. outbox.go is the code to copy. The
// NATS server is a real one, which runs in this process.
//
//	go run ./examples/outbox
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/rebasejobs/rebase/examples/internal/exampledb"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	begin := start
	if os.Getenv(brokerVariable) != "" {
		begin = work
	}
	if err := begin(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "outbox:", err)
		os.Exit(1)
	}
}

func start(ctx context.Context) error {
	url, closeDB, err := exampledb.Open(ctx)
	if err != nil {
		return err
	}
	defer closeDB()
	return run(ctx, url, os.Stdout)
}
