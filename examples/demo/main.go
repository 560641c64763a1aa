// Demo runs a small shop with live traffic, and shows its queue in the dashboard.
//
// Each order sends a mail, makes an invoice, and is copied to a CRM that is down for one minute in five. Now and then,
// a refund waits for your approval, a report waits for its parts, an import shows its progress, and an entry of the
// ledger fails and blocks its account. A schedule counts the stock each minute, and two partners get webhooks. The program
// prints the address of the dashboard, and runs until you press Ctrl-C.
//
//	go run ./examples/demo
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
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

func run(ctx context.Context, url string, out io.Writer, logger *slog.Logger) error {
	pool, err := pgxpool.New(ctx, url)
	if err != nil {
		return err
	}
	defer pool.Close()
	queue := rebase.New(pool, &rebase.Options{Logger: logger})
	if err := queue.Migrate(ctx); err != nil {
		return err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	address := listener.Addr().String()
	fmt.Fprintf(out, "The dashboard is at http://%s/\nIts charts get a bar each minute. Press Ctrl-C to stop.\n", address)

	hooks, client := newDispatcher(queue, address, logger)
	defer client.CloseIdleConnections()
	worker := newWorker(queue)
	hooks.Register(worker)

	// There is no login, so the dashboard listens only on loopback. With the host in the pattern, it also does not answer
	// a site that has pointed its own name to this machine.
	mux := http.NewServeMux()
	mux.Handle("127.0.0.1/", dashboard.New(queue, &dashboard.Options{Operator: func(*http.Request) string { return "you" }, Webhooks: hooks}))
	mux.Handle("POST 127.0.0.1/partners/{id}", partners(time.Now()))
	server := &http.Server{Handler: mux, ReadHeaderTimeout: 10 * time.Second}

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var parts sync.WaitGroup
	var serving, working, selling error
	parts.Go(func() { serving = server.Serve(listener); stop() })
	parts.Go(func() { working = worker.Run(ctx); stop() })
	parts.Go(func() { selling = sell(ctx, pool, queue, hooks); stop() })
	<-ctx.Done()
	closing := server.Close()
	parts.Wait()
	if errors.Is(serving, http.ErrServerClosed) {
		serving = nil
	}
	return errors.Join(serving, working, selling, closing)
}
