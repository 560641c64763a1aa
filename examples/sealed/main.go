// Sealed keeps personal data unreadable in the database. The payload of a job is encrypted when it is
// enqueued, and decrypted when its handler runs. sealed.go is the code to copy.
//
// The program introduces sealing while a letter waits, and later changes the key. It prints what the database
// contains for each letter. The handler can read all three.
//
//	go run ./examples/sealed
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
		fmt.Fprintln(os.Stderr, "sealed:", err)
		os.Exit(1)
	}
}

func start(ctx context.Context) error {
	url, closeDB, err := exampledb.Open(ctx)
	if err != nil {
		return err
	}
	defer closeDB()
	return run(ctx, url, os.Stdout, slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})))
}
