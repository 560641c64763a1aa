package harness

// Options and jobs that the tests of several packages begin with.

import (
	"context"
	"encoding/json"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

// Above returns the options of a job with these children.
func Above(children ...rebase.Item) *rebase.EnqueueOptions {
	return &rebase.EnqueueOptions{Children: children}
}

// Replaced returns the options of a job that replaces the one with its key.
func Replaced(key string) *rebase.EnqueueOptions {
	return &rebase.EnqueueOptions{IdempotencyKey: key, Replace: true}
}

// ForAnHour returns the options of a job whose key is unique for an hour.
func ForAnHour(key string) *rebase.EnqueueOptions {
	return &rebase.EnqueueOptions{IdempotencyKey: key, UniqueFor: time.Hour}
}

// EnqueueIndex enqueues a job of the task "index" with the payload n.
func (r *Rig) EnqueueIndex(n int, opts *rebase.EnqueueOptions) rebase.Enqueued {
	r.T.Helper()
	made, err := r.Q.Enqueue(r.T.Context(), "index", n, opts)
	require.NoError(r.T, err)
	return made
}

// RanOnce runs the due jobs of the task "index", and returns the payloads in the order in which their handlers began.
func (r *Rig) RanOnce() (payloads []int) {
	r.T.Helper()
	r.Once("index", &rebase.WorkerOptions{Concurrency: 1}, func(_ context.Context, job *rebase.Job) error {
		var n int
		defer func() { payloads = append(payloads, n) }()
		return json.Unmarshal(job.Payload, &n)
	})
	return payloads
}

// ReplaceWith enqueues the payload with Replace, and returns the job that has the key.
func (r *Rig) ReplaceWith(payload int) int64 {
	done, err := r.Q.Enqueue(r.T.Context(), "a", payload, &rebase.EnqueueOptions{IdempotencyKey: "k", Replace: true})
	require.NoError(r.T, err)
	return done.ID
}

// PassAll does what a worker does after each commit.
func (r *Rig) PassAll() {
	for Ask[int](r, `select taken - put_off from rebase.pass(5000, '{}', 2, false)`) > 0 {
	}
}

// FillStates makes one job of each status and task, 1 to 10, created and finished at hours past
// the first of January that are their ids.
func (r *Rig) FillStates() {
	r.Exec(`insert into rebase.jobs (id, task, lane, status, dead, fence, crashes, idempotency_key, key_hash, last_error, meta, created_at, finished_at)
		select (t - 1) * 5 + s, 'task' || t, 'lane' || t, v, v = 'failed', case v when 'running' then s else 0 end, case when v = 'pending' then t - 1 else 0 end,
			'key' || s, substring(sha256(convert_to('key' || s, 'UTF8')) from 1 for 16), 'Error ' || s, jsonb_build_object('n', s::text, 't', t::text),
			'2026-01-01Z'::timestamptz + ((t - 1) * 5 + s) * interval '1 hour',
			case when v not in ('pending', 'running') then '2026-01-01Z'::timestamptz + ((t - 1) * 5 + s) * interval '1 hour' end
		from unnest(array['pending', 'running', 'succeeded', 'failed', 'cancelled']) with ordinality u (v, s), generate_series(1, 2) t`)
}
