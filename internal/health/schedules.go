package health

import (
	"context"
	"fmt"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/format"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// Schedules that make no jobs.

// late describes the schedules that should have fired.
type late struct {
	N     int
	Since time.Time
	First string // the one that is late by the most
}

// lateSQL relies on schedules_next. Workers fire schedules within seconds.
const lateSQL = `
select count(*)::int, coalesce(min(s.next_run_at), now()), coalesce((array_agg(s.id order by s.next_run_at))[1], '')
from rebase.schedules s
where not s.paused and s.error is null and s.next_run_at < now() - interval '1 min'`

func (st *state) late(ctx context.Context) (l late, err error) {
	err = st.reader.Pool.Read(ctx, pg.Statement{SQL: lateSQL, Rows: pg.Scan(&l.N, &l.Since, &l.First)})
	return l, err
}

// unfired reports late schedules while workers are alive.
func (st *state) unfired(l late) []Finding {
	if l.N == 0 || st.At.Sub(l.Since) < behind {
		return nil
	}
	f := Finding{
		Kind: KindScheduleLate, Level: Act, Short: "no worker fires schedule " + l.First, Schedule: l.First, Action: PauseSchedule,
		Text: fmt.Sprintf("No worker fires schedule “%s”: ", l.First), Strong: "it is late by " + st.age(l.Since), Rest: ".",
		Next: "Only workers whose code declares a schedule fire it. Start one. If the schedule was removed from the code, pause it.",
	}
	if l.N > 1 {
		f.Rest = fmt.Sprintf(", and %s also late.", isAre(l.N-1, "other schedule"))
	}
	return []Finding{f}
}

const haltedSQL = `select s.id, s.error from rebase.schedules s where s.error is not null and not s.paused order by s.id limit $1`

func (st *state) haltedSchedules(ctx context.Context) (list []Finding, _ error) {
	halted, err := rows[struct{ ID, Error string }](ctx, st, haltedSQL, shown)
	for _, s := range halted {
		list = append(list, Finding{Kind: KindScheduleHalted, Level: Act, Short: "schedule " + s.ID + " cannot fire", Schedule: s.ID,
			Text: fmt.Sprintf("Schedule “%s” cannot fire: ", s.ID), Strong: st.reader.Rejection(s.Error), Next: "Correct the schedule, and set it again."})
	}
	return list, err
}

// An overlap is a schedule with NoOverlap that misses slots because its last job has not ended.
type overlap struct {
	ID, Task string
	Missed   int
	Job      int64
	Since    time.Time // when the job was made
	Status   rebase.Status
	RunAt    time.Time
}

// overlapsSQL returns the schedules whose job is older than the time $1, unless it is running and shows signs of life. next_run_at - ahead
// is the time of the latest slot that a worker has fired or missed. The statement reads the jobs of the 200 schedules for which that
// time is furthest from the last slot that fired, by the primary key.
func overlapsSQL(a schema.Access) string {
	return `
select s.id, s.task, s.missed, x.id, x.created_at, x.status, x.run_at
from (
  select p.*
  from rebase.schedules p
  where p.no_overlap and p.missed > 0 and not p.paused and p.error is null
  order by p.next_run_at - p.ahead - p.run_offset - p.last_slot desc nulls last
  limit 200
) s
cross join lateral (select p.* from rebase.jobs p where p.id = s.last_job limit 1) x
where x.finished_at is null and x.created_at < now() - $1::interval and s.next_run_at - s.ahead > x.created_at + interval '1 min'
and (x.started_at is null or x.status <> 'running' or ` + activeSQL(a) + ` < now() - $1::interval)
and not exists (select from rebase.paused z where z.task = s.task)
order by x.created_at, s.id
limit $2`
}

func (st *state) blockedSchedules(ctx context.Context) (list []Finding, _ error) {
	overlaps, err := rows[overlap](ctx, st, overlapsSQL(st.access), pg.Interval(stalled), shown)
	for _, o := range overlaps {
		f := Finding{Kind: KindScheduleBlocked, Level: Act, Short: "schedule " + o.ID + " misses its slots", Schedule: o.ID, Task: o.Task, Job: o.Job, Action: CancelJob,
			Text: fmt.Sprintf("Schedule “%s” has made ", o.ID), Strong: "no job for " + st.age(o.Since),
			Next: fmt.Sprintf("Find out why job %d does not end, or cancel it. The next slot then fires.", o.Job)}
		does := "is due"
		switch {
		case o.Status == rebase.StatusRunning:
			does = "is still running"
		case o.RunAt.Equal(schema.LastTime):
			f.Level = Watch
			does = "waits for other jobs"
		case o.RunAt.After(st.At):
			does = "is due again in " + st.age(o.RunAt)
		}
		f.Rest = fmt.Sprintf(". It has NoOverlap, and its job %d of %s %s. It has missed %s in all.", o.Job, o.Task, does, format.Plural(o.Missed, "slot"))
		list = append(list, f)
	}
	return list, err
}
