// Service is a web service with a web server, a worker and metrics in one process, as in
// production. It starts even if the database cannot be reached, and its probes report its state.
// On SIGTERM it ends the requests first, then the jobs, and then the pool, so that nothing is
// lost. serve.go has the start and the shutdown, and signup.go the service's own code.
//
// It runs until Ctrl-C, and logs each mail that it would send:
//
//	go run ./examples/service
//	curl -d email=ada@example.org localhost:8080/signup // in another terminal
package main

import (
	"context"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/rebasejobs/rebase/examples/internal/exampledb"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := withDatabase(ctx); err != nil {
		slog.Error("service failed", "error", err)
		os.Exit(1)
	}
}

func withDatabase(ctx context.Context) error {
	url, closeDB, err := exampledb.Open(ctx) // in your service: os.Getenv("DATABASE_URL")
	if err != nil {
		return err
	}
	defer closeDB()
	return run(ctx, url)
}
