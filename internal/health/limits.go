package health

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/format"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// Jobs that wait because of a pause, a hold or the limit of their lane. A rate is not a finding: a backlog under a rate is its purpose.

func (st *state) pausedTasks(context.Context) (list []Finding, _ error) {
	for _, task := range slices.Sorted(maps.Keys(st.paused)) {
		f := Finding{Kind: KindTaskPaused, Level: Watch, Short: task + " is paused", Task: task, Action: ResumeTask,
			Text: task + " has been paused for " + st.age(st.paused[task]), Rest: ".", Next: "Resume the task when the reason for the pause is gone."}
		if t := st.task(task); t.Ready > 0 {
			f.Text += ": "
			f.Strong = waiting(t)
			f.harm = int64(t.OldestReady)
		}
		list = append(list, f)
	}
	return worst(list), nil
}

func (st *state) pausedLanes(context.Context) (list []Finding, _ error) {
	for _, t := range st.Tasks {
		for _, l := range t.Limits {
			if !l.Paused || len(list) == shown {
				continue
			}
			lane := st.lane(l.Task, l.Lane)
			f := Finding{Kind: KindLanePaused, Level: Watch, Short: lane.short() + " is paused", Task: l.Task, Lane: lane.whole, Action: lane.action(ResumeLane),
				Text: lane.quoted() + " of " + l.Task + " is paused", Rest: ".", Next: "Resume the lane when the reason for the pause is gone."}
			if l.Reason != "" {
				f.Text += ": "
				f.Strong = format.Short(200, l.Reason)
				f.Rest = ""
			}
			list = append(list, f.ofEndpoint())
		}
	}
	return list, nil
}

// A hold stops a lane, or a whole task, after a handler has returned RateLimited.
type hold struct {
	Task, Lane string
	Until      time.Time
	Job        int64 // the job that returned RateLimited; 0 if it is gone
}

// holdsSQL returns the holds that last for more than a minute, or whose jobs have waited for $1: short holds are normal, unless they
// follow each other. It examines 100 holds by jobs_unfinished. The rate-limited job keeps its place at the front of its lane, or is due at the
// end of the hold if a worker of an earlier release has run it.
func holdsSQL(a schema.Access) string {
	return `
select l.task, l.lane, l.held_until, coalesce((
  select x.id
  from (
    select p.*
    from (values ('-infinity'), (l.held_until - interval '1 s')) f (since)
    cross join lateral (
      select p.id, p.updated_at, p.history -> -1 as last
      from rebase.jobs p
      where p.finished_at is null and p.crashes = 0 and p.task = l.task and p.lane = l.lane and p.run_at >= f.since
      order by p.run_at, p.id
      limit 50
    ) p
  ) x
  where x.last ->> 'outcome' = 'snoozed' and x.last ->> 'error' <> ''
  order by x.updated_at desc
  limit 1), 0)
from (select o.* from ` + a.Rows(schema.Limits) + ` o where o.held_until > now() and not o.paused order by o.held_until desc limit 100) l
where l.held_until > now() + interval '1 min' or (
  select p.run_at
  from rebase.jobs p
  where p.finished_at is null and p.crashes = 0 and p.task = l.task and p.lane = l.lane
  order by p.run_at, p.id
  limit 1) < now() - $1::interval
order by l.held_until desc
limit $2`
}

func (st *state) holds(ctx context.Context) (list []Finding, _ error) {
	holds, err := rows[hold](ctx, st, holdsSQL(st.access), pg.Interval(behind), shown)
	if err != nil {
		return nil, err
	}
	for _, h := range holds {
		j, err := st.job(ctx, h.Job)
		if err != nil {
			return list, err
		}
		f := Finding{Kind: KindHold, Level: Watch, Short: h.Task + " is on hold", Task: h.Task, Job: h.Job, Action: RemoveHold,
			Text: h.Task + " is on hold ", Strong: "for another " + st.age(h.Until),
			Rest: ", until " + format.At(st.At, h.Until).Text + " UTC. A service has refused a call" + with(j.LastError) + ".",
			Next: "Its jobs continue at that time. If the service accepts calls earlier, remove the hold."}
		if h.Lane != "" {
			lane := st.lane(h.Task, h.Lane)
			f.Short = lane.short() + " is on hold"
			f.Text = lane.quoted() + " of " + f.Text
			f.Lane = lane.whole
			f.Action = lane.action(RemoveHold)
		}
		list = append(list, f.ofEndpoint())
	}
	return list, nil
}

// A fullLane is at its limit, and more of its jobs are due.
type fullLane struct {
	Task, Lane  string
	Held, Limit int
	Set         bool // the limit was set at run time
	Oldest      time.Time
}

// lanesSQL reads running jobs by the ids in rebase.claims. The oldest ready job of each lane is the first one in jobs_unfinished. A limit
// that was set at run time overrides those of the workers. Lanes that also wait for a pause, a hold or their rate are left out.
func lanesSQL(a schema.Access) string {
	return `
select h.task, h.lane, h.held, l.most, l.set, o.run_at
from (
  select x.task, x.lane, count(*)::int as held
  from ` + schema.Held + `
  where x.lane <> ''
  group by x.task, x.lane
) h
cross join lateral (
  select coalesce(s.slots, w.most) as most, s.slots is not null as set,
    coalesce(s.paused or s.held_until > now(), false) or exists (
      select from ` + a.Rows(schema.LaneBuckets) + ` b
      where b.task = h.task and b.lane = h.lane and b.full_at > now()) as limited
  from (
    select min(` + schema.LaneSlots("h.task") + `) as most
    from rebase.workers w
    where ` + schema.Serving("h.task") + `
  ) w
  left join ` + a.Rows(schema.Limits) + ` s on s.task = h.task and s.lane = h.lane
) l
cross join lateral (
  select p.run_at
  from rebase.jobs p
  where p.finished_at is null and p.crashes = 0 and p.task = h.task and p.lane = h.lane and p.status = 'pending' and p.run_at <= now()
  order by p.run_at, p.id
  limit 1
) o
where h.held >= l.most
and not l.limited
order by o.run_at
limit 5`
}

func (st *state) fullLanes(ctx context.Context) (list []Finding, _ error) {
	lanes, err := rows[fullLane](ctx, st, lanesSQL(st.access))
	for _, l := range lanes {
		if st.At.Sub(l.Oldest) < behind || st.explained[l.Task] || st.task(l.Task).Paused {
			continue
		}
		lane := st.lane(l.Task, l.Lane)
		f := Finding{Kind: KindLaneFull, Level: Watch, Short: lane.short() + " is at its limit", Task: l.Task, Lane: lane.whole, Status: rebase.StatusPending,
			Text: fmt.Sprintf("%s of %s is at its limit of ", lane.quoted(), l.Task), Strong: format.Plural(l.Limit, "job"),
			Rest: ". Its oldest job has waited for " + st.age(l.Oldest) + ".",
			Next: "Other lanes continue. If this lane should be faster, raise LaneConcurrency."}
		if l.Set {
			f.Next = "Other lanes continue. The limit was set at run time. If this lane should be faster, raise or remove it."
		}
		list = append(list, f.ofEndpoint())
	}
	for _, f := range list {
		st.explained[f.Task] = true
	}
	return list, err
}
