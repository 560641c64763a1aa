package progress

// Idempotency keys in all forms. A replacement counts from its commit on, whether or not a worker has applied it. Payloads
// grow during a story, so a smaller payload is an older one.

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

type key struct{ task, name string }

type keyModel struct {
	replacements []*replacement
	owed         map[key]int // a run with this payload or a newer one must follow
}

type replacement struct {
	Task, Key, Lane string
	RunAt           time.Time
	Postpones       bool
	Version         int
}

const replacementsSQL = `
select task, key, lane, least(run_at, created_at + max_wait), postpones, payload::int
from rebase.replacements
order by id`

// keyForms are the options that can accompany a key. UniqueFor applies to all enqueues of a key or to none.
var keyForms = []rebase.EnqueueOptions{
	{IdempotencyKey: "k"},
	{IdempotencyKey: "k", Delay: long},
	{IdempotencyKey: "k", Replace: true},
	{IdempotencyKey: "k", Replace: true},
	{IdempotencyKey: "k", Replace: true, Delay: moment},
	{IdempotencyKey: "k", Debounce: moment},
	{IdempotencyKey: "k", Debounce: long},
	{IdempotencyKey: "k", Debounce: long, MaxWait: moment},
	{IdempotencyKey: "unique", UniqueFor: long},
}

func keys() feature {
	m := &keyModel{owed: map[key]int{}}
	return feature{
		operations: []operation{
			{4, func(w *world) {
				task := w.task()
				for range pick(w, 1, 2, 3) {
					m.enqueue(w, task)
				}
			}},
			{2, func(w *world) {
				e := pick(w, w.endings()...)
				w.withJob(func(j *job) bool { return j.started && j.Key != "" }, func(j *job) { w.end(j, e) })
			}},
		},
		endings: []ending{{name: "enqueues with Replace", do: func(ctx context.Context, q *rebase.Queue, j *rebase.Job) error {
			return errorOf(q.Enqueue(ctx, j.Task, 0, &rebase.EnqueueOptions{IdempotencyKey: "again", Replace: true}))
		}}},
		observe: func(v *view, b *pgx.Batch) {
			collect(b, replacementsSQL, func(rows []*replacement) {
				m.replacements = rows
				for _, r := range rows {
					r.apply(v)
				}
			})
		},
		// Workers without a free slot are not notified, so the row can be behind. The sentence must then mention that.
		explains: func(_ *world, _ *view, j *job, x *rebase.Explanation) bool {
			return j.replaced && strings.Contains(x.String(), "a newer enqueue with its key")
		},
		check: m.check,
	}
}

func (m *keyModel) enqueue(w *world, task string) {
	item, form := w.item(), pick(w, keyForms...)
	form.Lane, item.Task, item.Options = item.Options.Lane, task, &form
	if form.Replace || form.Debounce > 0 {
		m.owed[key{item.Task, form.IdempotencyKey}] = w.version()
	}
	w.enqueue(item)
}

// apply changes the view as a worker must change the table.
func (r *replacement) apply(v *view) {
	j := cmp.Or(v.where(func(j *job) bool { return j.unfinished() && j.Task == r.Task && j.Key == r.Key })...)
	if j == nil {
		j = &job{Task: r.Task, Key: r.Key, Status: rebase.StatusPending, RunAt: r.RunAt}
		v.jobs = append(v.jobs, j)
	}
	if j.claimed() {
		return
	}
	j.replaced, j.Version, j.Lane, j.Attempts = true, max(j.Version, r.Version), cmp.Or(r.Lane, j.Lane), 0
	if !j.parked() && (r.Postpones || r.RunAt.Before(j.RunAt)) {
		j.RunAt = r.RunAt
	}
}

// check requires that no replaced payload runs, and that no replacement is lost.
func (m *keyModel) check(w *world, before, after *view) {
	for _, r := range after.startedSince(before) {
		k := key{r.Task, r.IdempotencyKey}
		version, err := strconv.Atoi(string(r.Payload))
		require.NoError(w.t, err)
		if version >= m.owed[k] {
			delete(m.owed, k)
		} else if before.job(r.ID).Fence != r.Fence { // a job that was claimed ahead counts as running
			w.fail(after, "job %d has started with payload %d, which %d has replaced", r.ID, version, m.owed[k])
		}
	}
	for k, version := range m.owed {
		switch {
		case after.count(func(j *job) bool { return j.unfinished() && k == key{j.Task, j.Key} && j.Version >= version }) > 0:
		case slices.ContainsFunc(m.replacements, func(r *replacement) bool { return k == key{r.Task, r.Key} && r.Version >= version }):
		case w.discarding:
			delete(m.owed, k)
		default:
			w.fail(after, "payload %d of key %v is lost", version, k)
		}
	}
}
