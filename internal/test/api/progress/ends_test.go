package progress

// The events of cancellations, and signals to a key. Both create jobs without an enqueue, and the rules require that these start.

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
)

func cancellations() feature {
	watched, cleaner := tasks[0], tasks[2]
	return feature{
		declare: func(_ *world, k *rebase.Worker) {
			rebase.Task[int](watched).Cancelled().Subscribe(k, rebase.Task[int](cleaner))
		},
		operations: []operation{{2, func(w *world) {
			w.withJob(func(j *job) bool { return j.Task == watched && j.unfinished() && j.ID != 0 }, func(j *job) {
				w.discard(fmt.Sprint("Cancel ", j), func() error { return w.operator.Cancel(w.ctx, j.ID, "") })
			})
		}}},
		check: func(w *world, before, after *view) {
			for _, j := range after.where(func(j *job) bool { return j.Task == watched && before.job(j.ID).unfinished() }) {
				prefix := fmt.Sprintf("cancelled:%s:%d:", watched, j.ID)
				events := after.count(func(e *job) bool { return strings.HasPrefix(e.Key, prefix) && before.job(e.ID).Status == "" })
				if cancelled := j.Status == rebase.StatusCancelled; cancelled != (events == 1) || events > 1 {
					w.fail(after, "%v is %s, and has caused %d events of a cancellation", j, j.Status, events)
				}
			}
		},
	}
}

// leftOverSQL counts the signals to a key whose jobs can no longer receive them.
const leftOverSQL = `
select count(*)
from rebase.steps e
left join rebase.jobs j on j.id = e.job
where e.key_hash is not null and coalesce(j.status, 'succeeded') = 'succeeded'`

// mailboxes sends signals that no handler receives, so each of them needs a further job when its first one has succeeded.
func mailboxes() feature {
	const letter rebase.Signal[int] = "letter"
	send := func(ctx context.Context, q *rebase.Queue, tx pgx.Tx, task string) error {
		item := rebase.Item{Task: task, Payload: 0, Options: &rebase.EnqueueOptions{IdempotencyKey: "mailbox"}}
		return errorOf(letter.SendOrStartTx(ctx, q, tx, item, 0))
	}
	var leftOver int
	return feature{
		operations: []operation{
			{3, func(w *world) {
				task := w.task()
				w.step("SendOrStartTx "+task, func() error {
					return inTx(w.ctx, w.producer, func(tx pgx.Tx) error { return send(w.ctx, w.producer, tx, task) })
				})
			}},
			{3, func(w *world) {
				e := pick(w, w.endings()...)
				w.withJob(func(j *job) bool { return j.started && j.Key == "mailbox" }, func(j *job) { w.end(j, e) })
			}},
		},
		observe: func(_ *view, b *pgx.Batch) {
			b.Queue(leftOverSQL).QueryRow(func(row pgx.Row) error { return row.Scan(&leftOver) })
		},
		awaits: func(w *world, v *view) string {
			if leftOver > 0 && w.findsNudges(v) {
				return "signals move to the next job of their key"
			}
			return ""
		},
	}
}
