package main

// This file uses Sealed for letters, through three deploys.

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"log/slog"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

// A Letter contains personal data.
type Letter struct{ Name, Street string }

// PrintLetter has sealed payloads.
const PrintLetter rebase.Task[Sealed[Letter]] = "sealed-print-letter"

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
