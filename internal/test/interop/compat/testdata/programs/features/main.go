// Command features leaves data of the features that commit 4046b22 has added. Tests build it with the library of that commit and of
// later ones.
package main

import (
	"bytes"
	"context"
	"errors"
	"log"
	"os"
	"reflect"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/webhook"
)

type options = rebase.EnqueueOptions

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func main() {
	ctx := context.Background()
	pool := must(pgxpool.New(ctx, os.Getenv("DATABASE_URL")))
	defer pool.Close()
	q := rebase.New(pool, nil)
	check(q.Migrate(ctx))
	enqueue := func(task string, payload int, o options) int64 { return must(q.Enqueue(ctx, task, payload, &o)).ID }

	inner := rebase.Item{Task: "job", Options: &options{Children: []rebase.Item{{Task: "page"}, {Task: "job"}}}}
	enqueue("job", 0, options{Children: []rebase.Item{{Task: "page"}, inner}})
	enqueue("job", 0, options{Children: []rebase.Item{{Task: "cancelled"}, {Task: "deleted"}}})
	enqueue("import", 0, options{})
	enqueue("page", 0, options{IdempotencyKey: "unique", UniqueFor: time.Hour})
	must(newWorker(q).RunOnce(ctx))

	// No worker of this release sees the following changes.
	must(q.CancelAll(ctx, rebase.Filter{Task: "cancelled"}, ""))
	must(q.DeleteAll(ctx, rebase.Filter{Task: "deleted"}))
	for payload := range 3 {
		enqueue("keyed", payload, options{IdempotencyKey: "replaced", Replace: true})
		enqueue("keyed", payload, options{IdempotencyKey: "debounced", Debounce: time.Millisecond})
	}
	check(pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		_, err := paid.PublishTx(ctx, q, tx, 1, nil)
		return err
	}))
	check(q.SetLimits(ctx, rebase.Limits{Task: "limited", Slots: 1, Rate: rebase.Rate{Jobs: 100}}))
	check(pauseLane(ctx, q, "limited", "paused"))
	enqueue("limited", 0, options{Lane: "paused"})
	enqueue("limited", 0, options{Lane: "open"})
	check(q.SetSchedule(ctx, rebase.Schedule{ID: "interval", Every: 72 * time.Hour, Task: "tick"}))

	store := webhook.NewPGStore(pool, must(webhook.AESGCM(bytes.Repeat([]byte{7}, 32))))
	check(store.Migrate(ctx))
	secret := must(webhook.ParseSecret("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"))
	check(store.Put(ctx, "shop", webhook.Endpoint{URL: "https://example.org/hooks", Secrets: []webhook.Secret{secret}, Events: []string{"order.paid"}}))
}

// pauseLane uses PauseLane if the library has it, and otherwise the field Limits.Paused.
func pauseLane(ctx context.Context, q *rebase.Queue, task, lane string) error {
	type pauser interface {
		PauseLane(ctx context.Context, task, lane string) error
	}
	if p, ok := any(q).(pauser); ok {
		return p.PauseLane(ctx, task, lane)
	}
	limits := rebase.Limits{Task: task, Lane: lane}
	reflect.ValueOf(&limits).Elem().FieldByName("Paused").SetBool(true)
	return q.SetLimits(ctx, limits)
}

const paid rebase.Topic[int] = "order.paid"

func newWorker(q *rebase.Queue) *rebase.Worker {
	w := rebase.NewWorker(q, nil)
	paid.Subscribe(w, "ship")
	rebase.Task[int]("import").Failed().Subscribe(w, "alert")
	w.Register("page", func(_ context.Context, job *rebase.Job) error { return job.SetResult("done") }, nil)
	w.Register("import", func(ctx context.Context, job *rebase.Job) error {
		job.SetProgress(5, 10, "rows")
		check(job.Save(ctx, 5))
		return rebase.Permanent(errors.New("no space"))
	}, nil)
	return w
}
