// Command fill leaves jobs of every kind, schedules and webhook endpoints in the database. A test builds it with the library of each release.
//
// It uses only what the first release has.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/webhook"
)

func main() {
	if err := fill(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func fill(ctx context.Context) error {
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()
	queue := rebase.New(pool, nil)
	if err := queue.Migrate(ctx); err != nil {
		return err
	}
	worker := rebase.NewWorker(queue, nil)
	worker.Register("good", func(context.Context, *rebase.Job) error { return nil }, nil)
	worker.Register("bad", func(context.Context, *rebase.Job) error { return rebase.Permanent(errors.New("no such account")) }, nil)
	worker.Register("flaky", func(context.Context, *rebase.Job) error { return errors.New("try again") }, nil)
	for i := range 20 {
		opts := &rebase.EnqueueOptions{Lane: fmt.Sprint("lane", i%3), Meta: map[string]string{"n": fmt.Sprint(i)}}
		for _, task := range []string{"good", "bad", "flaky"} {
			if _, err := queue.Enqueue(ctx, task, i, opts); err != nil {
				return err
			}
		}
	}
	if _, err := worker.RunOnce(ctx); err != nil {
		return err
	}
	for i := range 20 { // for the workers of both releases: the payload is the time that a handler takes
		for _, opts := range []*rebase.EnqueueOptions{{}, {Delay: time.Duration(i+1) * time.Second}, {IdempotencyKey: fmt.Sprint(i)}, {Lane: "lane", MaxAttempts: 7}} {
			if _, err := queue.Enqueue(ctx, "job", 20, opts); err != nil {
				return err
			}
		}
	}
	daily := fmt.Sprintf("0 %d * * *", (time.Now().UTC().Hour()+12)%24) // no slot comes due during a test
	for _, s := range []rebase.Schedule{{ID: "daily", Cron: daily, Zone: "Europe/Berlin", Task: "job", Payload: 1}, {ID: "paused", Cron: "@hourly", Task: "job", Payload: 1}} {
		if err := queue.SetSchedule(ctx, s); err != nil {
			return err
		}
	}
	if err := queue.PauseSchedule(ctx, "paused"); err != nil {
		return err
	}
	return endpoints(ctx, pool)
}

// endpoints stores an endpoint whose URL and secret are sealed with a key that the test knows.
func endpoints(ctx context.Context, pool *pgxpool.Pool) error {
	sealer, err := webhook.AESGCM(bytes.Repeat([]byte{7}, 32))
	if err != nil {
		return err
	}
	store := webhook.NewPGStore(pool, sealer)
	if err := store.Migrate(ctx); err != nil {
		return err
	}
	secret, err := webhook.ParseSecret("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw")
	if err != nil {
		return err
	}
	return store.Put(ctx, "customer", webhook.Endpoint{URL: "https://example.org/hooks", Secrets: []webhook.Secret{secret}})
}
