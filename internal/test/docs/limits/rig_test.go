package limits_test

// The calls of the library that several cases share. Each of them measures only the call, and not the building of its
// input.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
	"github.com/rebasejobs/rebase/webhook"
)

type rig struct {
	ctx   context.Context
	pool  *pgxpool.Pool
	q     *rebase.Queue
	store *webhook.PGStore

	// These fields belong to the current subtest.
	t         *testing.T
	tx        pgx.Tx
	counts    bool
	allocated uint64
}

func newRig(t *testing.T) *rig {
	r := &rig{ctx: t.Context(), pool: pgtest.New(t)}
	r.q = rebase.New(r.pool, &rebase.Options{Logger: slog.New(slog.DiscardHandler)})
	sealer, err := webhook.AESGCM([]byte("0123456789abcdefghijklmnopqrstuv"))
	require.NoError(t, err)
	r.store = webhook.NewQueueStore(r.q, sealer)
	require.NoError(t, r.store.Migrate(r.ctx))
	return r
}

func errorOf[T any](_ T, err error) error { return err }

func (r *rig) newJob() int64 {
	job, err := r.q.EnqueueTx(r.ctx, r.tx, "t", nil, &rebase.EnqueueOptions{MaxAttempts: 1000})
	require.NoError(r.t, err)
	return job.ID
}

func (r *rig) committedJob() int64 {
	job, err := r.q.Enqueue(r.ctx, "t", nil, nil)
	require.NoError(r.t, err)
	return job.ID
}

func (r *rig) enqueue(items ...rebase.Item) error {
	return r.measure(func() error { return errorOf(r.q.EnqueueManyTx(r.ctx, r.tx, items)) })
}

func (r *rig) payload(v any) error {
	return r.measure(func() error { return errorOf(rebase.Task[any]("t").EnqueueTx(r.ctx, r.q, r.tx, v, nil)) })
}

func (r *rig) options(o rebase.EnqueueOptions) error {
	return r.enqueue(rebase.Item{Task: "t", Options: &o})
}

func (r *rig) publish(topic string, v any, key string) error {
	return r.measure(func() error {
		return errorOf(rebase.Topic[any](topic).PublishTx(r.ctx, r.q, r.tx, v, &rebase.EnqueueOptions{IdempotencyKey: key}))
	})
}

func (r *rig) signal(id int64, name string, v any) error {
	return r.measure(func() error { return rebase.Signal[any](name).SendTx(r.ctx, r.q, r.tx, id, v) })
}

func (r *rig) work(id int64, h rebase.Handler) *rebasetest.Result {
	w := rebase.NewWorker(r.q, nil)
	w.Register("t", h, nil)
	return rebasetest.WorkJob(r.t, r.tx, w, &rebase.Job{ID: id, Task: "t"})
}

func (r *rig) inHandler(h rebase.Handler) error {
	return r.work(r.newJob(), func(ctx context.Context, job *rebase.Job) error {
		return r.measure(func() error { return h(ctx, job) })
	}).Err
}

func step(name, value string) rebase.Handler {
	return func(ctx context.Context, job *rebase.Job) error {
		return errorOf(rebase.Step(ctx, job, name, func(context.Context) (string, error) { return value, nil }))
	}
}

// steps gives one job n steps. To save time, SQL stores the first of them. If a step is refused, steps measures the
// refusal of the next one.
func (r *rig) steps(n, stored int, value string) error {
	pgtest.InCheck(r.t)
	id := r.newJob()
	r.work(id, func(ctx context.Context, job *rebase.Job) error {
		return errors.Join(step("first", value)(ctx, job), errors.New("run again"))
	})
	_, err := r.tx.Exec(r.ctx, `
		insert into rebase.steps (job, kind, name, value, size)
		select job, kind, name || i, value, size from rebase.steps, generate_series(2, $2::int) i where job = $1`, id, stored)
	require.NoError(r.t, err)
	return r.work(id, func(ctx context.Context, job *rebase.Job) error {
		for i := range n - stored {
			failed := make(chan error) // the handler's own goroutine can begin no step after an error
			go func() { failed <- step(strconv.Itoa(i), value)(ctx, job) }()
			if <-failed != nil {
				go func() { failed <- r.measure(func() error { return step("next", value)(ctx, job) }) }()
				return <-failed
			}
		}
		return nil
	}).Err
}

func (r *rig) schedule(id, cron string) error {
	return r.measure(func() error { return r.q.SetSchedule(r.ctx, rebase.Schedule{ID: id, Task: "t", Cron: cron}) })
}

func (r *rig) limits(l rebase.Limits) error {
	l.Task = "limited"
	return r.measure(func() error { return r.q.SetLimits(r.ctx, l) })
}

// complete adds the fields that an endpoint needs. No test sends a request.
func complete(e webhook.Endpoint) webhook.Endpoint {
	if e.URL == "" {
		e.URL = site
	}
	if e.Secrets == nil {
		e.Secrets = []webhook.Secret{secret}
	}
	return e
}

const site = "https://example.org/"

var secret = webhook.NewSecret()

func (r *rig) put(id string, e webhook.Endpoint) error {
	return r.measure(func() error { return r.store.Put(r.ctx, id, complete(e)) })
}

func (r *rig) sendAll(deliveries ...webhook.Delivery) error {
	d := webhook.New(r.q, r.store, nil)
	return r.measure(func() error { return errorOf(d.SendAll(r.ctx, r.tx, deliveries)) })
}

// broadcast publishes a delivery to n endpoints.
func (r *rig) broadcast(n int, delivery webhook.Delivery) error {
	endpoints := map[string]webhook.Endpoint{}
	for i := range n {
		endpoints[strconv.Itoa(i)] = complete(webhook.Endpoint{Events: []string{"*"}})
	}
	d := webhook.New(r.q, webhook.Static(endpoints), nil)
	return r.measure(func() error { return errorOf(d.Publish(r.ctx, r.tx, delivery)) })
}

func (r *rig) startup(f func()) error {
	return r.measure(func() (err error) {
		defer func() {
			if v := recover(); v != nil {
				err = fmt.Errorf("%w: %v", errPanic, v)
			}
		}()
		f()
		return nil
	})
}

func (r *rig) worker(o rebase.WorkerOptions, task *rebase.TaskOptions) error {
	return r.startup(func() { rebase.NewWorker(r.q, &o).Register("t", step("s", ""), task) })
}
