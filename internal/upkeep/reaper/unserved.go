package reaper

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/upkeep"
)

// unservedSQL finds tasks with a due job and without a live worker. It finds the tasks by a loose scan of
// jobs_unfinished, from the end of each task: the entries at its head may belong to ended jobs. The search for a due
// job may have to skip all running jobs of the task, so "case" runs it only if no worker serves the task.
const unservedSQL = `
with recursive found (task) as (
  (select p.task from rebase.jobs p where p.finished_at is null and p.crashes = 0 order by p.task desc limit 1)
  union all
  select (
    select p.task from rebase.jobs p
    where p.finished_at is null and p.crashes = 0 and p.task < f.task
    order by p.task desc limit 1)
  from found f
  where f.task is not null
)
select f.task
from found f
where f.task is not null
and case
  when exists (select from rebase.workers w where w.tasks @> array[f.task] and ` + schema.Alive + `) then false
  else (
    select true from rebase.jobs p
    where p.finished_at is null and p.crashes = 0 and p.status = 'pending'
    and p.task = f.task and p.run_at <= now() - interval '1 second'
    limit 1)
end
limit 100`

// unservedSchedulesSQL finds the tasks of schedules that have no live worker, each with one of its schedules. It examines
// the schedules $1 and, if $2 is true, those that were set at run time. Only then does it read the whole table.
const unservedSchedulesSQL = `
select t.task, t.id
from (
  select s.task, min(s.id) as id
  from (
    select d.id, d.task, d.paused from rebase.schedules d where d.id = any($1::text[])
    union all
    select r.id, r.task, r.paused from rebase.schedules r where $2::boolean and not r.declared
  ) s
  where not s.paused
  group by s.task
) t
where not exists (select from rebase.workers w where w.tasks @> array[t.task] and ` + schema.Alive + `)
limit 100`

// UnservedPeriod is the time between two queries for tasks that no worker serves.
const UnservedPeriod = 2 * time.Minute

// Unserved logs the tasks that have due jobs or a schedule, and no live worker. The name of such a task may be mistyped,
// or its workers may not run yet.
type Unserved struct {
	*loop.Timer
	upkeep.Env
	declared []string // the ids of the worker's schedules
	known    map[string]bool
}

// NewUnserved returns a duty that is first due at the given time.
func NewUnserved(env upkeep.Env, at time.Time, declared []string) *Unserved {
	return &Unserved{Timer: loop.NewTimer(env.Dispatcher.Record, at), Env: env, declared: declared}
}

// Do logs what has changed since the last query. At the first one, this worker's own row may not exist yet, so its
// tasks are left out.
func (u *Unserved) Do(ctx context.Context, now time.Time) error {
	u.Set(now.Add(UnservedPeriod))
	var tasks []string
	var task, id string
	scheduled := map[string]string{}
	// The other tasks of a program that calls RunOnce have no live worker most of the time.
	err := u.Session.Round(ctx, u.Lease.Round(), pg.Statement{SQL: unservedSQL, Rows: pg.Column(&tasks)},
		pg.Statement{SQL: unservedSchedulesSQL, Args: []any{u.declared, !u.Once}, Rows: pg.Each(func() { scheduled[task] = id }, &task, &id)})
	if err != nil {
		return err
	}
	seen := map[string]bool{}
	for _, t := range slices.Concat(tasks, slices.Sorted(maps.Keys(scheduled))) {
		if u.Dispatcher.Task(t) != nil || seen[t] {
			continue
		}
		seen[t] = true
		switch {
		case u.known[t]:
		case slices.Contains(tasks, t):
			u.Log.Warn("rebase: jobs are due and no live worker serves their task", "task", t, "worker", u.Worker)
		default:
			u.Log.Warn("rebase: a schedule will enqueue jobs, and no live worker serves their task", "task", t, "schedule", scheduled[t], "worker", u.Worker)
		}
	}
	for _, t := range slices.Sorted(maps.Keys(u.known)) {
		if !seen[t] {
			u.Log.Info("rebase: the task is served again, or has no jobs that are due", "task", t, "worker", u.Worker)
		}
	}
	u.known = seen
	return nil
}
