package main

// This file starts the web server and the worker, and stops them in order.

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/prom"
)

func run(ctx context.Context, url string) error {
	pool, err := pgxpool.New(ctx, url) // connects when it is needed
	if err != nil {
		return err
	}
	defer pool.Close() // step 3 of the shutdown
	metrics := prom.New(nil)
	queue := rebase.New(pool, &rebase.Options{OnEvent: metrics.OnEvent})
	s := &service{pool: pool, queue: queue, worker: rebase.NewWorker(queue, &rebase.WorkerOptions{Middleware: []rebase.Middleware{metrics.Middleware}})}
	SendWelcome.Handle(s.worker, sendWelcome, nil)
	prometheus.MustRegister(metrics, prom.NewCollector(queue, nil))
	listener, err := net.Listen("tcp", cmp.Or(os.Getenv("ADDR"), "localhost:8080"))
	if err != nil {
		return err
	}
	slog.Info("service started", "addr", listener.Addr().String())

	// The worker continues after the signal, because the last requests can still enqueue jobs.
	working, stopWorking := context.WithCancel(context.WithoutCancel(ctx))
	defer stopWorking()
	ended, end := context.WithCancel(ctx) // after the signal, or if the worker or the web server fails
	server := &http.Server{Handler: http.MaxBytesHandler(s.routes(), 64<<10), ReadHeaderTimeout: 5 * time.Second}
	var workErr, serveErr error
	var both sync.WaitGroup
	both.Go(func() { defer end(); workErr = s.work(working) })
	both.Go(func() { defer end(); serveErr = server.Serve(listener) })
	<-ended.Done()

	late, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	err = server.Shutdown(late) // step 1: accept no new requests, and wait for the current ones
	stopWorking()
	both.Wait() // step 2: claim no more jobs, and wait for the running ones
	if !errors.Is(serveErr, http.ErrServerClosed) {
		err = errors.Join(serveErr, err)
	}
	return errors.Join(err, workErr)
}
