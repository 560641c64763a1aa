// Demo runs a small shop with live traffic, and shows its queue in the dashboard.
//
// Each order sends a mail, makes an invoice, and is copied to a CRM that is down for one minute in five. Now and then,
// a refund waits for your approval, a report waits for its parts, an import shows its progress and its log, and an
// entry of the ledger fails and blocks its account. A schedule counts the stock each minute, and two partners get
// webhooks. The program prints the address of the dashboard, and runs until you press Ctrl-C.
//
//	go run ./examples/demo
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
		fmt.Fprintln(os.Stderr, "demo:", err)
		os.Exit(1)
	}
}

func start(ctx context.Context) error {
	url, closeDB, err := exampledb.Open(ctx)
	if err != nil {
		return err
	}
	defer closeDB()
	return run(ctx, url, os.Stdout, slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError + 1})))
}
