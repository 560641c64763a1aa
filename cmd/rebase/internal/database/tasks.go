package database

import (
	"context"

	"github.com/rebasejobs/rebase/internal/pg"
)

// taskNamesSQL finds the tasks of unfinished jobs, by a loose scan of jobs_unfinished, of live workers and of
// schedules. It does not read finished jobs.
const taskNamesSQL = `
with recursive found (task) as (
  (select p.task from rebase.jobs p where p.finished_at is null and p.crashes = 0 order by p.task limit 1)
  union all
  select (
    select p.task from rebase.jobs p
    where p.finished_at is null and p.crashes = 0 and p.task > f.task
    order by p.task limit 1)
  from found f
  where f.task is not null
)
(select f.task from found f where f.task is not null limit 1000)
union
(select d.task from (select p.task from rebase.jobs p where p.dead order by p.finished_at desc limit 1000) d)
union
(select t.task from rebase.workers w cross join lateral unnest(w.tasks) t (task))
union
(select s.task from rebase.schedules s limit 1000)
order by 1`

// TaskNames returns the names of the tasks that the queue knows, in their order.
func (d *DB) TaskNames(ctx context.Context) (names []string, err error) {
	err = d.Pool.Read(ctx, pg.Statement{SQL: taskNamesSQL, Rows: pg.Column(&names)})
	return names, err
}

// A Stop is a pause or a hold.
type Stop struct {
	Lane string // "" for the whole task
	Hold bool
}

// stopsSQL relies on the primary keys.
const stopsSQL = `
select '' as lane, false as hold from rebase.paused p where p.task = $1
union all
(select l.lane, s.hold
from rebase.limits l
cross join lateral (select false where l.paused union all select true where l.held_until > now()) s (hold)
where l.task = $1 and ($2::text = '' or l.lane in ('', $2::text))
order by l.lane
limit $3)
order by lane, hold
limit $3`

// Stops returns the first pauses and holds that stop jobs of a lane or, if it is "", any jobs of the task.
func (d *DB) Stops(ctx context.Context, task, lane string, limit int) (stops []Stop, err error) {
	err = d.Pool.Read(ctx, pg.Statement{SQL: stopsSQL, Args: []any{task, lane, limit}, Rows: pg.Structs(&stops)})
	return stops, err
}
