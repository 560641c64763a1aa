package progress

// Events, and the events of dead letters.

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
)

const paid rebase.Topic[int] = "paid"

func topics() feature {
	subscribers, failing, mourner := tasks[:2], tasks[0], tasks[2]
	publish := func(ctx context.Context, q *rebase.Queue, o *rebase.EnqueueOptions) error {
		return inTx(ctx, q, func(tx pgx.Tx) error {
			n, err := paid.PublishTx(ctx, q, tx, 0, o)
			if err == nil && o.IdempotencyKey == "" && n != len(subscribers) {
				return fmt.Errorf("%d jobs for %d subscribers", n, len(subscribers))
			}
			return err
		})
	}
	return feature{
		setup: func(w *world) {
			w.publish = func(o *rebase.EnqueueOptions) {
				w.step("PublishTx "+describe(*o), func() error { return publish(w.ctx, w.producer, o) })
			}
		},
		declare: func(_ *world, k *rebase.Worker) {
			for _, task := range subscribers {
				paid.Subscribe(k, rebase.Task[int](task))
			}
			rebase.Task[int](failing).Failed().Subscribe(k, rebase.Task[int](mourner))
		},
		operations: []operation{{2, func(w *world) {
			o := w.item().Options
			o.IdempotencyKey = pick(w, "", "order")
			w.publish(o)
		}}},
		endings: []ending{{name: "publishes an event", do: func(ctx context.Context, q *rebase.Queue, j *rebase.Job) error {
			return publish(ctx, q, &rebase.EnqueueOptions{Lane: j.Lane})
		}}},
		check: func(w *world, before, after *view) {
			died := after.count(func(j *job) bool {
				return j.Task == failing && j.Status == rebase.StatusFailed && before.job(j.ID).unfinished()
			})
			events := after.count(func(j *job) bool { return strings.HasPrefix(j.Key, "failed:") && before.job(j.ID).Status == "" })
			if events != died {
				w.fail(after, "%d dead letters have caused %d events", died, events)
			}
		},
	}
}
