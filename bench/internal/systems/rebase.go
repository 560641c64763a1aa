package systems

// Rebase itself, with its default options except for the concurrency and a silent logger. In particular, attempts have a
// time limit, and events, history and retention are enabled.

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

// Rebase is this project's queue.
var Rebase = &System{
	Name:  rebaseName,
	Slots: 64,
	About: "defaults; EnqueueMany; handlers get their payload decoded",
	Open:  func(ctx context.Context, url string, conns int) (Client, error) { return openRebase(ctx, url, conns) },
}

type rebaseClient struct {
	pool  *pgxpool.Pool
	queue *rebase.Queue
	keys  atomic.Int64
}

func openRebase(ctx context.Context, url string, conns int) (*rebaseClient, error) {
	pool, err := openPool(ctx, url, conns)
	if err != nil {
		return nil, err
	}
	quiet := slog.New(slog.DiscardHandler)
	return &rebaseClient{pool: pool, queue: rebase.New(pool, &rebase.Options{Logger: quiet})}, nil
}

func (c *rebaseClient) Close() { c.pool.Close() }

func (c *rebaseClient) Migrate(ctx context.Context) error { return c.queue.Migrate(ctx) }

func (c *rebaseClient) Tables() []string {
	return []string{"rebase.jobs", "rebase.claims", "rebase.workers", "rebase.details", "rebase.nudges", "rebase.conditions", "rebase.dependencies", "rebase.steps"}
}

// Unfinished ignores parked jobs. A drain uses it only after the last handler, so none of its own jobs is still parked.
func (c *rebaseClient) Unfinished() string {
	return "select exists(select from rebase.jobs where finished_at is null and crashes = 0 and task in ('" + task + "', '" + secondTask + "')" +
		" and lane in ('', '" + limitedLane + "') and run_at < now() + interval '1 hour')"
}

func (c *rebaseClient) Insert(ctx context.Context, b Batch) error {
	name := task
	if b.Unserved {
		name = unservedTask
	}
	items := make([]rebase.Item, b.N)
	for i := range items {
		items[i] = rebase.Item{Task: name, Payload: args{Data: b.ballast()}}
		if b.Keys {
			items[i].Options = &rebase.EnqueueOptions{IdempotencyKey: strconv.FormatInt(c.keys.Add(1), 10)}
		}
	}
	_, err := c.queue.EnqueueMany(ctx, items)
	return err
}

func (c *rebaseClient) Enqueue(ctx context.Context, sent int64) error {
	_, err := c.queue.Enqueue(ctx, task, args{Sent: sent}, nil)
	return err
}

func (c *rebaseClient) EnqueueSecond(ctx context.Context, sent int64) error {
	_, err := c.queue.Enqueue(ctx, secondTask, args{Sent: sent}, nil)
	return err
}

func (c *rebaseClient) Work(ctx context.Context, what Worker, h Handler) (func() error, error) {
	return c.work(ctx, what, h, nil), nil
}

// work starts a worker. second contains the options of the second task, and may be nil.
func (c *rebaseClient) work(ctx context.Context, what Worker, h Handler, second *rebase.TaskOptions) (stop func() error) {
	w := rebase.NewWorker(c.queue, &rebase.WorkerOptions{Concurrency: what.Slots})
	handle := func(_ context.Context, _ *rebase.Job, a args) error {
		h(a.Sent)
		return nil
	}
	rebase.Handle(w, task, handle, nil)
	if what.Second {
		rebase.Handle(w, secondTask, handle, second)
	}
	return startRebase(ctx, w)
}

func startRebase(ctx context.Context, w *rebase.Worker) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()
	return func() error {
		cancel()
		return <-ended
	}
}

const retainRebaseSQL = `
insert into rebase.jobs (task, payload, status, fence, attempts, runs, run_at, started_at, finished_at, locked_by)
select $1, '{"sent": 0}', 'succeeded', -i, 1, 1, now(), now(), now() - i * interval '10 ms', 'bench'
from generate_series(1, $2::bigint) i`

func (c *rebaseClient) Retain(ctx context.Context, n int) error {
	_, err := c.pool.Exec(ctx, retainRebaseSQL, task, n)
	if err != nil {
		return fmt.Errorf("finished jobs: %w", err)
	}
	return nil
}
