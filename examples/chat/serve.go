package main

// This file runs the worker and the site together.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

func run(ctx context.Context, url string, out io.Writer) error {
	pool, err := pgxpool.New(ctx, url)
	if err != nil {
		return err
	}
	defer pool.Close()
	queue := rebase.New(pool, nil)
	if err := queue.Migrate(ctx); err != nil {
		return err
	}
	worker := rebase.NewWorker(queue, &rebase.WorkerOptions{Concurrency: 20})
	model := Model((&mock{pause: 60 * time.Millisecond}).reply)
	Chat.Handle(worker, model.Handle, &rebase.TaskOptions{PerStep: true})

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "The page is at http://%s/\nPress Ctrl-C to stop.\n", listener.Addr())
	// A WriteTimeout would cut each long stream.
	server := &http.Server{Handler: newSite(queue), ReadHeaderTimeout: 10 * time.Second}

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var parts sync.WaitGroup
	var serving, working error
	parts.Go(func() { serving = server.Serve(listener); stop() })
	parts.Go(func() { working = worker.Run(ctx); stop() })
	<-ctx.Done()
	closing := server.Close() // Shutdown would wait for the streams
	parts.Wait()
	if errors.Is(serving, http.ErrServerClosed) {
		serving = nil
	}
	return errors.Join(serving, working, closing)
}
