// Package trend finds out whether the ready jobs of a task become more, or when they will be gone. The figures of the
// last minutes show how fast they leave, and the newest ready jobs show how fast they arrive. If these measurements do
// not determine a time, there is none. The figures lag, so they do not count while the stored limits contradict them, or
// if the limits have changed since the measurement began.
package trend

import (
	"context"
	"math"
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/upkeep/activity"
)

const (
	shortestWait = 30 * time.Second // jobs that wait for less are no backlog
	// A speed needs a stretch of figures up to the present, and at least one minute before it. The stretch begins with a
	// minute, so it lasts less than two, and a steady speed is known after less than three.
	shortestStretch = 50 * time.Second
	enoughRuns      = 10 // a slow task needs more minutes
	enoughArrivals  = 5
	tolerance       = 1.25             // a measured speed can exceed its limit by this factor, because the figures are coarse
	longestPast     = 10 * time.Minute // over which a speed is measured
)

// A Flow describes the ready jobs of a task.
type Flow struct {
	Task       string
	Ready      int // 0 if no time must be derived from the number
	Oldest     time.Duration
	LaneLimits bool // lanes have rates, limits or pauses; Read itself checks LaneConcurrency

	// Read sets at most one of these fields.
	Growing bool
	Drain   time.Duration

	speed speed
}

// IsBacklog reports whether the jobs have waited long enough to have a trend.
func (f *Flow) IsBacklog() bool { return f.Oldest >= shortestWait }

// changedSQL is the time at which the row o of rebase.limits has last changed which jobs may start.
const changedSQL = `greatest(o.updated_at, case when o.held_until <= now() then o.held_until end)`

// rateSQL is the rate of the row o of rebase.limits, in jobs per second.
const rateSQL = `o.jobs / extract(epoch from o.per)::float8`

// waitingLanesSQL describes the lanes in which older jobs of the task t wait, by jobs_unfinished and limits_pkey. It
// assumes that there are several if the task has more than 20 lanes. d has the limits that workers declare for a lane.
var waitingLanesSQL = schema.Lanes("t.task", "21", true) + `
    select count(l.lane) > 20 or count(x.id) > 1 as several,
      bool_or(` + schema.PausedUntil + ` > now()) as stopped, max(` + changedSQL + `) as changed,
      min(coalesce(` + rateSQL + `, case when x.lane <> '' then d.lane_rate end)) as rate,
      min(coalesce(o.slots, case when x.lane <> '' then d.lane_slots end)) as slots
    from lanes l
    left join lateral (
      select p.id, p.lane from rebase.jobs p
      where p.finished_at is null and p.crashes = 0 and p.task = t.task and p.lane = l.lane
      and p.run_at between t.oldest and t.since and p.status = 'pending'
      order by p.run_at desc limit 1
    ) x on true
    left join lateral (select * from rebase.limits k where k.task = t.task and k.lane = x.lane limit 1) o on true`

// arrivalsSQL describes the newest $4 jobs of each task that have become due since a time, by jobs_unfinished and
// jobs_due, and the limits of the older ones. It reads their lanes only if these may differ, or if limits_held has a
// recent hold.
var arrivalsSQL = `
with declared as materialized (
  select x.task, min(x.rate) as rate, min(x.lane_rate) as lane_rate, max(x.lane_slots) as lane_slots
  from (
    select r.task, r.rate, null::float8 as lane_rate, null::int as lane_slots from ` + schema.DeclaredRates + ` r
    union all
    select r.task, null, r.rate, null from ` + schema.DeclaredLaneRates + ` r
    union all
    select n.task, null, null, ` + schema.LaneSlots("n.task") + `
    from rebase.workers w cross join lateral unnest(w.tasks) n (task)
    where ` + schema.Alive + `
  ) x
  group by x.task
)
select t.i - 1, a.jobs, a.first, a.last, coalesce(w.several, false), coalesce(w.stopped or o.held_until > now(), false),
  coalesce(greatest(w.changed, ` + changedSQL + `), 'epoch'),
  coalesce(least(w.rate, coalesce(` + rateSQL + `, d.rate)), 'infinity'), coalesce(least(w.slots, o.slots)::float8, 'infinity')
from unnest($1::text[], $2::timestamptz[], $3::timestamptz[], $6::boolean[]) with ordinality t (task, oldest, since, uneven, i)
left join declared d on d.task = t.task
left join lateral (select * from rebase.limits k where k.task = t.task and k.lane = '' limit 1) o on true
left join lateral (
  select * from (` + waitingLanesSQL + ` offset 0) y
  where t.uneven or d.lane_slots is not null
  or exists (select from rebase.limits k where k.task = t.task and k.held_until > now() - $7::interval)
  offset 0
) w on true
cross join lateral (
  select count(*)::int as jobs, coalesce(min(x.run_at), $5) as first, coalesce(max(x.run_at), $5) as last
  from (` + arrivedSQL(`p.crashes = 0 and p.lane = ''`) + ` union all ` + arrivedSQL(`octet_length(p.lane) > 0`) + ` order by 1 desc limit $4) x
) a`

func arrivedSQL(index string) string {
	return `(
    select p.run_at from rebase.jobs p
    where p.finished_at is null and ` + index + ` and p.task = t.task and p.run_at > t.since and p.run_at <= $5
    order by p.run_at desc limit $4)`
}

// Read sets the trends of backlogs that were counted at the given time.
func Read(ctx context.Context, pool pg.Pool, at time.Time, flows []*Flow) error {
	if len(flows) == 0 {
		return nil
	}
	var tasks []string
	for _, f := range flows {
		tasks = append(tasks, f.Task)
	}
	past := map[string]activity.Past{}
	if err := pool.Read(ctx, activity.ReadPast(tasks, past)); err != nil {
		return err
	}
	var oldest, since []time.Time
	var uneven []bool
	for _, f := range flows {
		f.speed = speedOf(past[f.Task].Since(at.Add(-longestPast)), at, f.Oldest)
		oldest = append(oldest, at.Add(-f.Oldest).Add(-time.Minute)) // the count began before at
		// The older half of the wait is left out, because it contains the flood that has begun the backlog.
		since = append(since, at.Add(-min(f.Oldest/2, f.speed.span())))
		// With limits, the longest lane determines the time. And the runs of a younger backlog look like those of jobs
		// that pass the old one.
		uneven = append(uneven, f.LaneLimits || f.speed.leaving < 0.75*f.speed.running)
	}
	limit := min(max(5000/len(flows), 100), 1000)
	var i, jobs int
	var first, last time.Time
	var b bounds
	args := []any{tasks, oldest, since, limit, at, uneven, pg.Interval(longestPast)}
	return pool.Read(ctx, pg.Statement{SQL: arrivalsSQL, Args: args, Rows: pg.Each(func() {
		if at.Sub(b.changed) < flows[i].speed.span() {
			return
		}
		if jobs < limit { // otherwise the sample may be a part of one large batch
			first, last = since[i], at
		}
		a := arrivals{jobs: jobs, least: float64(jobs) / at.Sub(first).Seconds(), most: float64(jobs) / last.Sub(first).Seconds()}
		flows[i].judge(a, b)
	}, &i, &jobs, &first, &last, &b.lanesDiffer, &b.stopped, &b.changed, &b.rate, &b.slots)})
}

// arrivals are the newest jobs of a backlog.
type arrivals struct {
	jobs        int
	least, most float64 // the bounds of their number in a second
}

// bounds are the stored limits of the jobs of a backlog.
type bounds struct {
	lanesDiffer bool      // several lanes may wait, and may not share one speed
	stopped     bool      // by a hold, or by the pause of their lane
	changed     time.Time // the latest change of a limit, or end of a pause or a hold
	rate, slots float64   // infinite without a limit
}

// allow reports whether the jobs can keep a speed. They cannot if it was that of a lane that has since run empty.
func (b bounds) allow(s speed) bool {
	return !b.lanesDiffer && !b.stopped && s.leaving <= tolerance*b.rate && s.leaving*s.runTime <= tolerance*b.slots
}

// judge sets the trend.
func (f *Flow) judge(a arrivals, b bounds) {
	s := f.speed
	fastest := max(s.leaving, s.latest)
	if b.lanesDiffer {
		fastest = max(s.running, s.latest)
	}
	// The figures do not show yet how fast the workers take a flood that has only just come.
	newFlood := f.Oldest < 2*time.Minute && float64(f.Ready) > 2*a.least*f.Oldest.Seconds()
	f.Growing = a.jobs >= enoughArrivals && a.least >= 0.9*fastest && !newFlood

	shrinksClearly := s.leaving > 0 && a.most <= s.leaving*2/3 // a small difference would multiply the errors of both
	if s.steady && shrinksClearly && b.allow(s) && f.Ready > 0 {
		seconds := min(float64(f.Ready)/(s.leaving-a.most), pg.MaxDelay.Seconds())
		f.Drain = max(time.Duration(seconds), 1) * time.Second
	}
}

// A speed describes the last minutes of a task, in jobs per second.
type speed struct {
	running float64 // all runs
	leaving float64 // the runs of jobs that come from the backlog
	latest  float64 // leaving, but only in the latest stretch
	runTime float64 // of an average run, in seconds
	lasted  time.Duration
	steady  bool // the backlog has existed throughout, each minute had about this speed, and most runs did not fail
}

// span returns the time that the speed describes. Without figures, it is the time that they need to appear.
func (s speed) span() time.Duration { return max(s.lasted, 2*time.Minute) }

// speedOf measures as few minutes as possible, so that a change of the speed soon leaves them.
func speedOf(past activity.Past, at time.Time, oldest time.Duration) (s speed) {
	type stretch struct{ jobs, seconds float64 }
	var stretches []stretch
	var sum activity.Sum
	var jobs float64
	var measured stretch // the sum of the stretches
	for _, p := range past {
		age := at.Sub(p.Start)
		sum.Add(p.Sum)
		jobs += fromBacklog(p, at, oldest)
		if age < shortestStretch {
			continue
		}
		seconds := (age - activity.WriteAfter/2).Seconds() // the latest runs are not written yet
		stretches = append(stretches, stretch{jobs - measured.jobs, seconds - measured.seconds})
		measured = stretch{jobs, seconds}
		s = speed{running: float64(sum.Runs) / seconds, leaving: jobs / seconds, latest: stretches[0].jobs / stretches[0].seconds, lasted: age}
		s.runTime = sum.Ran / float64(max(sum.Runs, 1))
		if len(stretches) > 1 && jobs >= enoughRuns {
			s.steady = oldest >= age && 2*sum.Retried <= sum.Runs
			break
		}
	}
	for _, x := range stretches {
		expected := s.leaving * x.seconds
		s.steady = s.steady && math.Abs(x.jobs-expected) <= 0.15*expected+1
	}
	return s
}

// fromBacklog returns the number of a period's runs whose jobs come from the backlog. Jobs of other lanes pass it, and
// add hardly anything to the sum of the waits. A job of the backlog has waited about as long as the longest wait of its
// period, but the wait of the oldest job cannot have grown faster than the time has passed.
func fromBacklog(p activity.Period, at time.Time, oldest time.Duration) float64 {
	age := (at.Sub(p.Start)+max(at.Sub(p.End), 0)).Seconds()/2 + p.Ran/float64(max(p.Runs, 1))
	wait := min(max(p.LongestWait-30, oldest.Seconds()-age), oldest.Seconds())
	if wait <= 0 {
		return float64(p.Runs)
	}
	return min(p.Waited/wait, float64(p.Runs))
}
