package behaviour_test

// Replace, Debounce and UniqueFor in the model.

import (
	"cmp"
	"slices"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rebasejobs/rebase"
)

// enqueueItem returns the new job. If the key has a holder, it requires a duplicate and returns nil.
func (m *model) enqueueItem(rt *rapid.T, item rebase.Item, holder *modelJob) *modelJob {
	done, err := m.producer.EnqueueMany(m.t.Context(), []rebase.Item{item})
	require.NoError(rt, err)
	if holder != nil {
		require.True(rt, done[0].Duplicate)
		if m.jobs[holder.id] != nil && (!holder.finished() || item.Options.UniqueFor > 0) {
			require.Equal(rt, holder.id, done[0].ID)
		}
		return nil
	}
	require.False(rt, done[0].Duplicate)
	return m.add(done[0].ID, item)
}

func (m *model) add(id int64, item rebase.Item) *modelJob {
	o := item.Options
	m.jobs[id] = &modelJob{id: id, task: item.Task, lane: o.Lane, key: o.IdempotencyKey, status: rebase.StatusPending, max: o.MaxAttempts, due: o.Debounce == 0}
	m.jobs[id].payload, _ = item.Payload.(int)
	return m.jobs[id]
}

// numbered gives the item a payload of its own.
func (m *model) numbered(item rebase.Item) rebase.Item {
	m.payloads++
	item.Payload = m.payloads
	return item
}

// unknown returns the id of the item's job if the model does not have it yet, and otherwise 0.
func (m *model) unknown(item rebase.Item) (id int64) {
	const sql = `select coalesce(min(id), 0) from rebase.jobs where id <> all(coalesce($1::bigint[], '{}')) and task = $2 and payload = to_jsonb($3::int)`
	known := m.anyIDs(func(*modelJob) bool { return true })
	payload, _ := item.Payload.(int)
	require.NoError(m.rt, m.pool.QueryRow(m.t.Context(), sql, known, item.Task, payload).Scan(&id))
	return id
}

// adopt adds a job whose id the call has not returned.
func (m *model) adopt(rt *rapid.T, item rebase.Item) *modelJob {
	id := m.unknown(item)
	require.NotZero(rt, id, "no job for %+v", item)
	return m.add(id, item)
}

type modelKey struct{ task, key string }

// A modelReplacement is the newest enqueue of a taken key that is in no job yet.
type modelReplacement struct {
	rebase.Item
	newest int64 // job at that time; it cannot replace a later one
	waited bool  // for an attempt

	beforeRestart bool // of its job
}

// replace enqueues with Replace or Debounce. Plain jobs and parents use the same key.
func (m *model) replace(rt *rapid.T) {
	m.replaceOf(rt, rapid.SampledFrom(modelTasks).Draw(rt, "task"), rapid.Bool().Draw(rt, "replace"))
}

func (m *model) replaceOf(rt *rapid.T, task string, replace bool) {
	key := modelKey{task, "a"}
	o := &rebase.EnqueueOptions{IdempotencyKey: key.key, MaxAttempts: 4, Lane: rapid.SampledFrom(modelLanes[task]).Draw(rt, "lane"), Replace: replace}
	item := m.numbered(rebase.Item{Task: task, Options: o})
	if !replace {
		o.Debounce = time.Hour
	}
	if m.enqueueItem(rt, item, m.holder(key.task, key.key)) != nil {
		return
	}
	if older := m.next[key]; older != nil {
		o.Lane = cmp.Or(o.Lane, older.Options.Lane)
	}
	m.next[key] = &modelReplacement{Item: item, newest: slices.Max(m.anyIDs(func(*modelJob) bool { return true }))}
}

// applyReplacements follows every step.
func (m *model) applyReplacements() {
	for key, r := range m.next {
		for _, w := range m.workers {
			require.NoError(m.rt, w.TakeOver())
		}
		cancelled := m.anyIDs(func(j *modelJob) bool { return key == modelKey{j.task, j.key} && j.status == rebase.StatusCancelled })
		switch j := m.holder(key.task, key.key); {
		case j != nil && j.status == rebase.StatusRunning, j == nil && len(cancelled) > 0 && m.unknown(r.Item) == 0:
			r.waited = true
			continue
		case j == nil:
			m.adopt(m.rt, r.Item)
		default:
			m.change(j, r)
		}
		delete(m.next, key)
	}
}

// applyTo applies the replacement of a pending job in the model only, because an operation must do that in the database.
func (m *model) applyTo(j *modelJob) {
	key := modelKey{j.task, j.key}
	if r := m.next[key]; r != nil {
		m.change(j, r)
		delete(m.next, key)
	}
}

// change applies a replacement to a pending job. A parent continues to wait, and an isolated job keeps its attempts and its backoff.
// A replacement from before a restart can only postpone the job.
func (m *model) change(j *modelJob, r *modelReplacement) {
	o, newer := r.Options, j.id <= r.newest
	if newer {
		j.payload, j.max, j.lane = r.Payload.(int), o.MaxAttempts, cmp.Or(o.Lane, j.lane)
	}
	if newer && j.crashes == 0 {
		var left int // a job that came back without a backoff may keep them, depending on times that the model does not have
		require.NoError(m.rt, m.pool.QueryRow(m.t.Context(), `select attempts from rebase.jobs where id = $1`, j.id).Scan(&left))
		if !r.waited || !j.due || left == 0 {
			j.attempts = 0
		}
	}
	if !m.parked[j.id] && (newer || o.Replace) {
		hastens := j.crashes == 0 && !r.beforeRestart
		j.due = o.Replace && (j.due || hastens)
	}
}

// enqueueUnique uses a key that stays taken after its job has ended or was deleted.
func (m *model) enqueueUnique(rt *rapid.T) {
	item := drawItem(rt, false)
	item.Options.IdempotencyKey, item.Options.UniqueFor = "unique", time.Hour
	if j := m.enqueueItem(rt, item, m.unique[item.Task]); j != nil {
		m.unique[item.Task] = j
	}
}
