package rebase

import (
	"context"
	"fmt"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// This file decides whether a due job waits for higher priorities. The command line, the dashboard and the verdict use this one rule.
//
// A job is outranked if each live worker of its task also serves a due job that has a higher priority there, and that could use the
// worker's next free slot. The number of busy slots does not matter, because slots are free for a moment between two claims.

// rivalLanes is the number of lanes in which Explain searches for a higher priority, in addition to those of LanePriorities. The higher
// tasks share this number, but each gets at least five.
const rivalLanes = 500

// hasPrioritiesSQL reports whether a live worker of the job j has declared a priority.
var hasPrioritiesSQL = `exists (
    select from rebase.workers w
    where ` + schema.Serving("j.task") + ` and (w.limits @? '$.*.priority' or w.limits @? '$.*.lane_priorities'))`

// rivalLanesSQL finds the lanes that can outrank the lane $2 of the task $1: about $3 lanes of the tasks with a higher Priority, by a
// loose scan of jobs_unfinished, and the higher lanes of LanePriorities. The concatenation decompresses a worker's limits once, and
// not for each lane.
var rivalLanesSQL = `
serving as materialized (
  select w.id, w.tasks, w.concurrency, w.limits || '{}' as limits, ` + schema.Priority("$1::text", "$2::text") + ` as own
  from rebase.workers w
  where ` + schema.Serving("$1::text") + `
), scanned (task, lane, remaining) as (
  select t.task, (
    select p.lane from rebase.jobs p
    where p.finished_at is null and p.crashes = 0 and p.task = t.task
    order by p.lane limit 1), greatest($3::int / count(*) over (), 5)
  from (
    select distinct n.task
    from serving w
    cross join lateral unnest(w.tasks) n (task)
    where ` + schema.TaskPriority("n.task") + ` > w.own
  ) t
  union all
  select s.task, (
    select p.lane from rebase.jobs p
    where p.finished_at is null and p.crashes = 0 and p.task = s.task and p.lane > s.lane
    order by p.lane limit 1), s.remaining - 1
  from scanned s
  where s.lane is not null and s.remaining > 1
), lanes as (
  select s.task, s.lane
  from scanned s
  where s.lane is not null
  union
  select n.task, k.lane
  from serving w
  cross join lateral unnest(w.tasks) n (task)
  cross join lateral jsonb_object_keys(` + schema.LanePriorities("n.task") + `) k (lane)
  where ` + schema.Priority("n.task", "k.lane") + ` > w.own
)`

// rivalsSQL reads the first due job of each of these lanes by jobs_unfinished. It omits lanes that wait for a pause, a hold or a rate.
func rivalsSQL(a schema.Access) string {
	return `
rivals as materialized (
  select j.task, j.lane, d.run_at, t.slots as task_limit, l.slots as lane_limit
  from lanes j
  cross join lateral (
    select p.run_at
    from rebase.jobs p
    where p.finished_at is null and p.crashes = 0 and p.task = j.task and p.lane = j.lane and p.status = 'pending' and p.run_at <= statement_timestamp()
    order by p.run_at, p.id
    limit 1
  ) d` + joinLimitsSQL(a) + `
  where not exists (select from rebase.paused z where z.task = j.task)
  and l.paused is not true
  and (greatest(t.held_until, l.held_until) > statement_timestamp()) is not true
  and (` + rateSpentSQL + `) is not true
  and (` + laneRateSpentSQL + `) is not true
)`
}

// outrankedSQL returns a row if the lane $2 of the task $1 is outranked on all its workers. The row has the highest of the rivals.
//
// A rival that is at a limit of running jobs leaves the other slots to lower priorities. It still counts if there are no other slots:
// if its jobs fill the worker, or if the limit is that of the task $1 itself.
func outrankedSQL(a schema.Access) string {
	return `
with recursive held as materialized (select k.worker, x.task, x.lane from ` + schema.Held + `),` + rivalLanesSQL + `,` + rivalsSQL(a) + `,
first as materialized (
  select w.own, r.task, r.lane, r.priority, r.run_at
  from serving w
  left join lateral (
    select r.task, r.lane, r.run_at, ` + schema.Priority("r.task", "r.lane") + ` as priority
    from rivals r
    cross join lateral (
      select count(*) as of_task, count(*) filter (where h.lane = r.lane) as of_lane,
        count(*) filter (where h.worker = w.id) as of_task_here, count(*) filter (where h.worker = w.id and h.lane = r.lane) as of_lane_here
      from held h
      where h.task = r.task
    ) n
    where w.tasks @> array[r.task] and ` + schema.Priority("r.task", "r.lane") + ` > w.own
    and (r.task = $1 or n.of_task_here < ` + schema.Slots("r.task") + ` or ` + schema.Slots("r.task") + ` = w.concurrency)
    and (r.task = $1 or (n.of_task >= r.task_limit) is not true or n.of_task_here >= w.concurrency)
    and (r.lane = '' or (n.of_lane >= coalesce(r.lane_limit, ` + schema.LaneSlots("r.task") + `)) is not true or n.of_lane_here >= w.concurrency)
    order by priority desc, r.run_at
    limit 1
  ) r on true
)
select f.task, f.lane, f.run_at, f.priority, f.own
from first f
where not exists (select from first o where o.task is null)
order by f.priority desc, f.run_at
limit 1`
}

// readRival finds the jobs that outrank a due job. It sends no statement unless the job's workers have priorities.
func (x *Explanation) readRival(ctx context.Context, pool pg.Pool, a schema.Access) error {
	j := x.Job
	due := j.Status == StatusPending && !j.RunAt.After(x.At)
	if !due || !x.hasPriorities {
		return nil
	}
	return pool.Read(ctx, pg.Statement{
		SQL: outrankedSQL(a), Args: []any{j.Task, j.Lane, rivalLanes},
		Rows: pg.Scan(&x.HigherTask, &x.HigherLane, &x.HigherSince, &x.higherPriority, &x.priority),
	})
}

// outranked describes the jobs that go first.
func (x *Explanation) outranked() string {
	rival := fmt.Sprintf("task %q", x.HigherTask)
	switch {
	case x.HigherLane != "":
		rival = fmt.Sprintf("lane %q of %s", x.HigherLane, rival)
	case x.HigherTask == x.Job.Task:
		rival += " without a lane"
	}
	return fmt.Sprintf("it has priority %d, and waits for the jobs of %s, which have priority %d", x.priority, rival, x.higherPriority)
}
