//go:build unix

// Citusstorm runs a shop on a private Citus. REBASE_PG_BIN must name binaries that have the extension.
//
//	go run ./internal/test/faults/citusstorm           crashes servers, moves a shard, adds, drains and clones a node, and audits all orders
//	go run ./internal/test/faults/citusstorm -share    measures the work of each server with 1, 2 and 4 nodes (Linux)
//
// It exits with 1 if an order lacks its job or its effect, if a job lacks its order, or if an effect is doubled.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	orders := flag.Int("orders", 10_000, "orders to commit under faults")
	measure := flag.Bool("share", false, "measure instead of causing faults")
	anchor := flag.Bool("anchor", true, "send anchors; without them, the audit can fail")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var err error
	if *measure {
		err = share(ctx, *anchor)
	} else {
		err = storm(ctx, *orders, *anchor)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "citusstorm:", err)
		os.Exit(1)
	}
}
