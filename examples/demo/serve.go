package main

// This file runs the shop, its worker and the dashboard together.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
)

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

	// There is no login, so the dashboard listens only on loopback. With the host in the pattern, it also does not
	// answer a site that has pointed its own name to this machine.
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
