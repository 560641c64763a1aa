// Order runs a job with steps, a signal and a sleep, and shows that it survives a kill at each stage.
//
// The program enqueues one order for each stage, and starts a worker in another process. When each order has reached
// its stage, the program kills that worker with SIGKILL. A second worker then finishes the orders. Each one is
// reserved, paid and shipped once. Only the order that was killed inside its charge calls the payment service again.
//
// order.go has the handler.
//
//	go run ./examples/order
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
	if os.Getenv(urlVariable) != "" {
		begin = victim
	}
	if err := begin(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "order:", err)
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
