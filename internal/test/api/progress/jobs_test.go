package progress

// Enqueues and the ends of handlers, which every story has.

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

var failsForGood = ending{name: "fails for good", returns: rebase.Permanent(harness.ErrBoom)}

func jobs() feature {
	return feature{
		operations: []operation{
			{4, func(w *world) { w.enqueue(w.items(pick(w, 1, 1, 2, 6))...) }},
			{8, func(w *world) {
				e := pick(w, w.endings()...)
				w.withJob(func(j *job) bool { return j.started }, func(j *job) { w.end(j, e) })
			}},
			{3, func(w *world) {
				w.step("all running jobs succeed", func() error {
					w.gate.release(succeeds, func(*run) bool { return true })
					return nil
				})
			}},
		},
		holds: notDue,
		endings: []ending{
			succeeds,
			failsForGood,
			{name: "cancels itself", returns: rebase.ErrCancelled},
			{name: "enqueues a job", do: func(ctx context.Context, q *rebase.Queue, j *rebase.Job) error {
				_, err := q.Enqueue(ctx, tasks[1], 0, &rebase.EnqueueOptions{Lane: j.Lane})
				return err
			}},
			{name: "calls CompleteTx", do: func(ctx context.Context, q *rebase.Queue, j *rebase.Job) error {
				return inTx(ctx, q, func(tx pgx.Tx) error { return j.CompleteTx(ctx, tx) })
			}},
		},
	}
}

// inTx calls f in a transaction of the queue's role.
func inTx(ctx context.Context, q *rebase.Queue, f func(pgx.Tx) error) error {
	pool, _ := bridge.Queue(q)
	return pgx.BeginFunc(ctx, pool.Pool, f)
}

func (w *world) endings() (all []ending) {
	for _, f := range w.features {
		all = append(all, f.endings...)
	}
	return all
}

// item draws a job with options of the story's features.
func (w *world) item() rebase.Item {
	item := rebase.Item{Task: w.task(), Payload: w.version(), Options: &rebase.EnqueueOptions{}}
	for _, f := range w.features {
		if f.options != nil {
			f.options(w, item.Options)
		}
	}
	return item
}

// version returns a payload that names the next step, and is greater than all earlier ones.
func (w *world) version() int { return 100*w.at.operation + w.at.step + 1 }

func (w *world) items(n int) []rebase.Item {
	list := make([]rebase.Item, n)
	for i := range list {
		list[i] = w.item()
	}
	return list
}

// enqueue draws one of the calls that enqueue.
func (w *world) enqueue(items ...rebase.Item) {
	q, text := w.producer, describeItems(items)
	hasChildren := slices.ContainsFunc(items, func(i rebase.Item) bool { return i.Options != nil && i.Options.Children != nil })
	expected := func(err error) error {
		if _, taken := errors.AsType[*rebase.KeyTakenError](err); taken && hasChildren {
			return nil
		}
		return err
	}
	switch {
	case w.chance(30):
		w.step("EnqueueManyTx "+text, func() error {
			return inTx(w.ctx, q, func(tx pgx.Tx) error { return expected(errorOf(q.EnqueueManyTx(w.ctx, tx, items))) })
		})
	case len(items) == 1:
		w.step("Enqueue "+text, func() error {
			return expected(errorOf(q.Enqueue(w.ctx, items[0].Task, items[0].Payload, items[0].Options)))
		})
	default:
		w.step("EnqueueMany "+text, func() error { return expected(errorOf(q.EnqueueMany(w.ctx, items))) })
	}
}

func (w *world) end(j *job, e ending) {
	w.step(fmt.Sprint(j, " ", e.name), func() error {
		w.gate.release(e, func(r *run) bool { return r.ID == j.ID })
		return nil
	})
}

func errorOf[T any](_ T, err error) error { return err }
