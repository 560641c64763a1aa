package main

// This file sets up the endpoints, the dispatcher and its worker.

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	"net/netip"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/webhook"
)

func run(ctx context.Context, url string, out io.Writer, log *slog.Logger) error {
	pool, err := pgxpool.New(ctx, url)
	if err != nil {
		return err
	}
	defer pool.Close()
	queue := rebase.New(pool, &rebase.Options{Logger: log})
	if err := queue.Migrate(ctx); err != nil {
		return err
	}
	customers, err := openCustomers()
	if err != nil {
		return err
	}
	defer customers.close()
	store, err := register(ctx, pool, customers)
	if err != nil {
		return err
	}

	attempts := make(chan webhook.Attempt, 100) // watch prints them
	dispatcher := webhook.New(queue, store, &webhook.Options{
		// Only for the example: its customers are on this machine, and it retries soon.
		Client:     webhook.NewClient(&webhook.ClientOptions{Allow: []netip.Prefix{customers.prefix}, Logger: log}),
		Timeout:    5 * time.Second,
		Backoff:    func(int) time.Duration { return 300 * time.Millisecond },
		OnDelivery: func(_ context.Context, a webhook.Attempt) { attempts <- a },
		Logger:     log,
	})
	worker := rebase.NewWorker(queue, &rebase.WorkerOptions{Name: "shop", Concurrency: 10})
	dispatcher.Register(worker)
	workerCtx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- worker.Run(workerCtx) }()

	s := &story{shop: &shop{pool, dispatcher}, queue: queue, customers: customers, attempts: attempts, out: out}
	err = s.run(ctx)
	cancel()
	return errors.Join(err, <-ended)
}

// register stores the customers' endpoints in the database. In a real service, the key comes from
// the configuration, and customers receive their secrets when they sign up.
func register(ctx context.Context, pool *pgxpool.Pool, customers *customers) (*webhook.PGStore, error) {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // never returns an error
	sealer, err := webhook.AESGCM(key)
	if err != nil {
		return nil, err
	}
	store := webhook.NewPGStore(pool, sealer)
	if err := store.Migrate(ctx); err != nil {
		return nil, err
	}
	for _, c := range customers.all {
		endpoint := webhook.Endpoint{URL: c.url, Secrets: []webhook.Secret{c.secret}, Events: []string{"order.*"}}
		if err := store.Put(ctx, c.name, endpoint); err != nil {
			return nil, err
		}
	}
	return store, nil
}
