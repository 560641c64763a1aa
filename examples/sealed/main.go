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
	"crypto/rand"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/examples/internal/exampledb"
)

// A Letter contains personal data.
type Letter struct{ Name, Street string }

// PrintLetter has sealed payloads.
const PrintLetter rebase.Task[Sealed[Letter]] = "sealed-print-letter"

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

func newKey() []byte {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // it never returns an error
	return key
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
	secrets := map[string][]byte{"2026": newKey(), "2027": newKey()} // a real service reads them from its secret store
	for _, deploy := range []struct {
		keys   Keys
		letter Letter
	}{
		{Keys{ByName: secrets, ReadPlain: true, WritePlain: true}, Letter{"Alan", "Wilmslow"}},
		{Keys{ByName: secrets, ReadPlain: true, Current: "2026"}, Letter{"Ada", "12 St James's Square"}},
		{Keys{ByName: secrets, ReadPlain: true, Current: "2027"}, Letter{"Grace", "Arlington"}},
	} {
		keys = deploy.keys
		made, err := PrintLetter.Enqueue(ctx, queue, Sealed[Letter]{deploy.letter}, nil)
		if err != nil {
			return err
		}
		job, err := queue.Job(ctx, made.ID)
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "stored: %.40s\n", job.Payload)
	}

	worker := rebase.NewWorker(queue, &rebase.WorkerOptions{Concurrency: 1})
	PrintLetter.Handle(worker, func(_ context.Context, _ *rebase.Job, l Sealed[Letter]) error {
		fmt.Fprintf(out, "read: a letter to %s, %s\n", l.Value.Name, l.Value.Street)
		return nil
	}, nil)
	_, err = worker.RunOnce(ctx)
	return err
}
