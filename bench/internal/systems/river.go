package systems

// River: InsertManyFast (COPY) for bulk inserts, and InsertMany if a key may be a duplicate. It uses the minimum
// FetchCooldown, the FetchPollInterval of its own benchmark, and no time limit for attempts, which saves a timer for each
// job. Its worker has its own pool, separate from the pool for enqueues.

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
)

// River is github.com/riverqueue/river.
var River = &System{
	Name:       "river",
	Slots:      500,
	Candidates: []int{500, 2000}, // River's own benchmark uses 2,000
	About:      "v0.53.0; FetchCooldown 1 ms, FetchPollInterval 20 ms, JobTimeout -1, pool of 20 for its worker; InsertManyFast, with keys InsertMany; in a service only FetchCooldown is set",
	Open: func(ctx context.Context, url string, conns int) (Client, error) {
		return openRiver(ctx, url, conns, river.FetchCooldownMin)
	},
}

// RiverDefaults is River with its default timings. It takes part only in the scenarios service, commits and write.
var RiverDefaults = &System{
	Name:  "riverdefaults",
	About: "v0.53.0; defaults: FetchCooldown 100 ms, FetchPollInterval 1 s",
	Open: func(ctx context.Context, url string, conns int) (Client, error) {
		return openRiver(ctx, url, conns, river.FetchCooldownDefault)
	},
}

const riverPool = 20

type riverClient struct {
	url      string
	cooldown time.Duration
	pool     *pgxpool.Pool
	inserter *river.Client[pgx.Tx]
	keys     atomic.Int64
}

func openRiver(ctx context.Context, url string, conns int, cooldown time.Duration) (Client, error) {
	pool, err := openPool(ctx, url, conns)
	if err != nil {
		return nil, err
	}
	// The client that inserts sends at most one notification for each queue in this time.
	inserter, err := river.NewClient(riverpgxv5.New(pool), &river.Config{Logger: slog.New(slog.DiscardHandler), FetchCooldown: cooldown})
	if err != nil {
		pool.Close()
		return nil, err
	}
	return &riverClient{url: url, cooldown: cooldown, pool: pool, inserter: inserter}, nil
}

func (c *riverClient) Close() { c.pool.Close() }

func (c *riverClient) Migrate(ctx context.Context) error {
	m, err := rivermigrate.New(riverpgxv5.New(c.pool), &rivermigrate.Config{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	_, err = m.Migrate(ctx, rivermigrate.DirectionUp, nil)
	return err
}

func (c *riverClient) Tables() []string { return []string{"river_job"} }

func (c *riverClient) Unfinished() string {
	return "select exists(select from river_job where state in ('available', 'running', 'retryable', 'scheduled', 'pending') and queue in ('default', '" + secondTask + "'))"
}

// Insert gives each job with a key different arguments, because River derives keys from the arguments.
func (c *riverClient) Insert(ctx context.Context, b Batch) error {
	params := make([]river.InsertManyParams, b.N)
	for i := range params {
		params[i].Args = args{Data: b.ballast()}
		if b.Keys {
			params[i].Args = args{Sent: c.keys.Add(1)}
			params[i].InsertOpts = &river.InsertOpts{UniqueOpts: river.UniqueOpts{ByArgs: true}}
		}
		if b.Unserved {
			params[i].InsertOpts = &river.InsertOpts{Queue: unservedTask}
		}
	}
	if b.Keys {
		// InsertManyFast would fail for the whole batch at the first duplicate.
		_, err := c.inserter.InsertMany(ctx, params)
		return err
	}
	_, err := c.inserter.InsertManyFast(ctx, params)
	return err
}

func (c *riverClient) Enqueue(ctx context.Context, sent int64) error {
	_, err := c.inserter.Insert(ctx, args{Sent: sent}, nil)
	return err
}

func (c *riverClient) EnqueueSecond(ctx context.Context, sent int64) error {
	_, err := c.inserter.Insert(ctx, args{Sent: sent}, &river.InsertOpts{Queue: secondTask})
	return err
}

// A riverWorker adapts a handler to River's interface.
type riverWorker struct {
	river.WorkerDefaults[args]
	h Handler
}

func (w *riverWorker) Work(_ context.Context, job *river.Job[args]) error {
	w.h(job.Args.Sent)
	return nil
}

func (c *riverClient) Work(ctx context.Context, what Worker, h Handler) (func() error, error) {
	workers := river.NewWorkers()
	river.AddWorker(workers, &riverWorker{h: h})
	return c.start(ctx, what, workers)
}

func (c *riverClient) start(ctx context.Context, what Worker, workers *river.Workers) (stop func() error, err error) {
	conns, cooldown, poll := riverPool, time.Millisecond, 20*time.Millisecond
	if what.Idle {
		conns, cooldown, poll = idleConns, 0, 0 // the defaults of River: 100 ms and 1 s
	}
	pool, err := openPool(ctx, c.url, conns)
	if err != nil {
		return nil, err
	}
	queues := map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: what.Slots}}
	if what.Second {
		queues[secondTask] = river.QueueConfig{MaxWorkers: what.Slots}
	}
	stopClient, err := startRiver(ctx, pool, &river.Config{
		FetchCooldown:     cooldown,
		FetchPollInterval: poll,
		JobTimeout:        -1,
		Logger:            slog.New(slog.DiscardHandler),
		Queues:            queues,
		Workers:           workers,
	})
	if err != nil {
		pool.Close()
		return nil, err
	}
	return func() error {
		defer pool.Close()
		return stopClient()
	}, nil
}

func startRiver(ctx context.Context, pool *pgxpool.Pool, cfg *river.Config) (stop func() error, err error) {
	w, err := river.NewClient(riverpgxv5.New(pool), cfg)
	if err != nil {
		return nil, err
	}
	if err := w.Start(ctx); err != nil {
		return nil, err
	}
	return func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		return w.Stop(ctx)
	}, nil
}

func (c *riverClient) Retain(ctx context.Context, n int) error {
	_, err := c.pool.Exec(ctx, `
insert into river_job (state, attempt, max_attempts, attempted_at, finalized_at, attempted_by, kind, args)
select 'completed', 1, 25, now(), now() - i * interval '10 ms', '{bench}', $1, '{"sent": 0}'
from generate_series(1, $2::bigint) i`, args{}.Kind(), n)
	if err != nil {
		return fmt.Errorf("finished jobs: %w", err)
	}
	return nil
}
