package harness

// Gives a queue a past with SQL, for the tests of the symptoms and of the verdict.

import (
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/schema"
)

// AgeJobs moves everything that has happened to jobs into the past. Their run times stay.
func (r *Rig) AgeJobs(interval string) {
	r.Exec(`update rebase.jobs set created_at = created_at - $1::interval, updated_at = updated_at - $1::interval,
		started_at = started_at - $1::interval, finished_at = finished_at - $1::interval`, interval)
	r.Exec(`update rebase.details set progress = progress || jsonb_build_object('at', (progress ->> 'at')::timestamptz - $1::interval)`, interval)
	r.Exec(`update rebase.steps set at = at - $1::interval`, interval)
}

// Later moves all times into the past. No worker may be running.
func (r *Rig) Later(interval string) {
	r.AgeJobs(interval)
	r.Exec(`update rebase.jobs set run_at = run_at - $1::interval where run_at < `+schema.Parked, interval)
	r.Exec(`update rebase.jobs set slot = slot - $1::interval, history = (
		select jsonb_agg(e || jsonb_build_object('started_at', (e ->> 'started_at')::timestamptz - $1::interval,
			'ended_at', (e ->> 'ended_at')::timestamptz - $1::interval) ||
			jsonb_strip_nulls(jsonb_build_object('since', (e ->> 'since')::timestamptz - $1::interval))) from jsonb_array_elements(history) e)`, interval)
	r.Exec(`update rebase.conditions set due = due - $1::interval`, interval)
	if Ask[bool](r, `select to_regclass('rebase.details_stopped') is not null`) {
		r.Exec(`update rebase.details set stopped_at = stopped_at - $1::interval where stopped_at is not null`, interval)
	}
	r.Exec(`update rebase.steps set deadline = deadline - $1::interval`, interval)
	r.Exec(`update rebase.limits set updated_at = updated_at - $1::interval`, interval)
	r.Exec(`update rebase.schedules set last_slot = last_slot - $1::interval`, interval)
	r.Exec(`update rebase.activity set start = start - $1::interval,
		slot = case when span > 0 then nextval('rebase.jobs_id_seq') + 100 else slot end where span <> 0`, interval)
	if Ask[bool](r, `select to_regclass('rebase.expiry_reminders') is not null`) {
		r.Exec(`update rebase.jobs set expires_at = expires_at - $1::interval where expires_at is not null`, interval)
		r.Exec(`with old as (delete from rebase.expiry_reminders returning at, job)
			insert into rebase.expiry_reminders select at - $1::interval, job from old`, interval)
	}
}

// IdleWorker adds a live worker that claims nothing, so that the state stays as it is.
func (r *Rig) IdleWorker(tasks ...string) {
	r.Exec(`insert into rebase.workers (id, host, tasks, concurrency, lease) values ('w', 'h', $1, 5, '5 min')`, tasks)
}

// Ran adds the figures of 15 minutes in each of which n jobs have succeeded after a wait.
func (r *Rig) Ran(task string, n int, waited time.Duration) {
	r.Exec(`insert into rebase.activity select 60, $1, 1000 + i, now() - i * interval '1 min', $2::int, $2::int, 0, 0, $2::int * $3::float8, 60, $3::float8, 1
		from generate_series(1, 15) i`, task, n, waited.Seconds())
}

// Arrive enqueues jobs as if they had arrived evenly during an interval.
func (r *Rig) Arrive(task string, n int, interval string, opts *rebase.EnqueueOptions) {
	ids := r.EnqueueMany(task, n, opts)
	const ago = `$2::interval * (1 - (array_position($1::bigint[], id) - 1.0) / cardinality($1::bigint[]))`
	r.Exec(`update rebase.conditions set due = due - `+ago+` where id = any($1)`, ids, interval)
	r.Exec(`update rebase.jobs set created_at = created_at - `+ago+`, run_at = case when detailed then run_at else run_at - `+ago+` end where id = any($1)`, ids, interval)
}

// MoveSequences lets a sequence look as if its first job had just got the turn.
func (r *Rig) MoveSequences() {
	r.Exec(`select from rebase.pass(10000, '{}', 2, true)`)
}

// Flood adds n jobs that have waited for 40 minutes, and the figures of workers that run perMinute of them. Only a few
// jobs share a page, so Stats must estimate their number if there are more than 25,000.
func (r *Rig) Flood(task string, n, perMinute int) {
	r.Exec(`alter table rebase.jobs set (fillfactor = 10)`)
	r.Exec(`insert into rebase.jobs (task, created_at, run_at)
		select $1, now() - interval '40 min', now() - interval '40 min' from generate_series(1, $2::int)`, task, n)
	r.Ran(task, perMinute, 39*time.Minute)
	r.JustSucceeded(task, perMinute)
}

// JustSucceeded adds n jobs that the figures lack. They end in an hour, so they stay in the last minute during a slow test.
func (r *Rig) JustSucceeded(task string, n int) {
	r.Exec(`insert into rebase.jobs (task, status, finished_at)
		select $1, 'succeeded', now() + interval '1 hour' from generate_series(1, $2::int)`, task, n)
}
