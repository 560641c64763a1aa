package trend_test

// A time is within a factor of 1.5 of the truth, or there is none.

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/store/trend"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// A rig has one task, whose past is made with SQL.
type rig struct{ *harness.Rig }

const task = "t"

func newRig(t *testing.T) rig {
	t.Parallel()
	r := harness.NewRig(t)
	harness.AvoidClockBoundary()
	return rig{r}
}

// A drain describes a flood of which 6,000 jobs are left. Its rates are in jobs per minute.
type drain struct {
	age           int // of the flood, in seconds
	before, after int // the rates before and after the change
	changed       int // the seconds since the change
	passing       int // the rate of the jobs of other lanes, which do not wait
}

// figuresSQL adds the runs of each second to its minute, for each position of the present in its minute, and for the
// shortest and the longest delay of the workers' writes. Each combination is a task.
const figuresSQL = `
insert into rebase.activity
select 60, phase || '/' || delay, minute, $1::timestamptz - (phase + 60 * minute) * interval '1 s',
  sum(jobs + passing), sum(jobs + passing), 0, 0, sum(jobs * ($2 - ago)), 0, max($2 - ago), 0
from generate_series(0, 55, 5) phase, generate_series(0, 15, 15) delay, generate_series(delay + 1, least($2::int, 900)) ago,
  ceil((ago - phase) / 60.0) minute, lateral (select case when ago > $5::int then $3::int else $4::int end) r (rate),
  lateral (select rate * ago / 60 - rate * (ago - 1) / 60, $6::int * ago / 60 - $6::int * (ago - 1) / 60) n (jobs, passing)
group by phase, delay, minute
having sum(jobs + passing) > 0`

// times returns the time of the drain for each of these tasks.
func (r rig) times(d drain) map[string]time.Duration {
	at := harness.Ask[time.Time](r.Rig, `select now()`)
	r.Exec(`delete from rebase.activity`)
	r.Exec(figuresSQL, at, d.age, d.before, d.after, d.changed, d.passing)
	var flows []*trend.Flow
	for i := range 24 {
		flows = append(flows, &trend.Flow{Task: fmt.Sprint(i/2*5, "/", i%2*15), Ready: 6000, Oldest: time.Duration(d.age) * time.Second})
	}
	pool, _ := bridge.Queue(r.Q)
	require.NoError(r.T, trend.Read(r.T.Context(), pool, at, flows))
	times := map[string]time.Duration{}
	for _, f := range flows {
		require.False(r.T, f.Growing)
		times[f.Task] = f.Drain
	}
	return times
}

func (d drain) isNear(t time.Duration) bool {
	ratio := t.Minutes() * float64(d.after) / 6000
	return ratio >= 1/1.5 && ratio <= 1.5
}

func TestASteadyDrainHasItsTimeWithinThreeMinutes(t *testing.T) {
	r := newRig(t)
	for _, d := range []drain{
		{age: 180, after: 600}, {age: 180, after: 10}, {age: 180, after: 60, passing: 240},
		{age: 3600, after: 600}, {age: 3600, after: 2}, {age: 3600, after: 60, passing: 240},
	} {
		d.before = d.after
		for task, shown := range r.times(d) {
			require.True(t, d.isNear(shown), "%+v, %s: %v", d, task, shown)
		}
	}
}

func TestTwoMinutesAfterAChangeOfTheRateATimeIsRightOrMissing(t *testing.T) {
	r := newRig(t)
	for _, rates := range [][2]int{{600, 2}, {600, 30}, {600, 300}, {600, 420}, {20, 10}, {12, 2}} {
		for _, changed := range []int{120, 150, 180, 600} {
			for _, d := range []drain{{3600, rates[0], rates[1], changed, 0}, {3600, rates[1], rates[0], changed, 0}} {
				mayBeMissing := changed < 180 || changed < 600 && d.after < 10
				for task, shown := range r.times(d) {
					require.True(t, d.isNear(shown) || shown == 0 && mayBeMissing, "%+v, %s: %v", d, task, shown)
				}
			}
		}
	}
}

// flood adds n jobs that have waited for the interval. The lane is an expression, in which i is the job's number.
func (r rig) flood(n int, lane, interval string) {
	r.Exec(`insert into rebase.jobs (task, lane, created_at, run_at)
		select $1, `+lane+`, now() - $3::interval, now() - $3::interval from generate_series(1, $2::int) i`, task, n, interval)
}

// In each case, 3,000 jobs of one lane have waited for 40 minutes, and 100 jobs run in a minute.
func TestATimeCoversAllReadyJobsAndNeedsLanesThatShareTheirSpeed(t *testing.T) {
	others := func(r rig) { r.flood(1000, `'l' || i % 9`, "40 min") }
	limit := func(r rig) {
		require.NoError(r.T, r.Q.SetLimits(r.T.Context(), rebase.Limits{Task: task, Lane: "big", Slots: 1}))
		r.settle()
	}
	exec := func(sql string) func(rig) { return func(r rig) { r.Exec(sql) } }
	const deadWorker = `insert into rebase.workers (id, host, tasks, concurrency, lease, seen_at, limits)
		values ('dead', 'h', '{t}', 5, '5 min', now() - interval '1 h', '{"t": {"lane": 1}}')`
	const notArrivals = `insert into rebase.jobs (task, run_at)
		select x.* from (values ('t', now() + interval '1 h'), ('u', now() - interval '20 s')) x, generate_series(1, 300)`
	for name, c := range map[string]struct {
		steps   []func(rig)
		minutes float64
	}{
		"one lane":                  {nil, 30},
		"unequal lanes":             {[]func(rig){others}, 40},
		"one lane with a limit":     {[]func(rig){limit}, 30},
		"a limit of one of several": {[]func(rig){others, limit}, 0},
		"LaneConcurrency":           {[]func(rig){others, exec(`update rebase.workers set limits = '{"t": {"lane": 1}}'`)}, 0},
		"LaneRate":                  {[]func(rig){others, exec(`update rebase.workers set limits = '{"t": {"lane_rate": 1, "lane_burst": 1}}'`)}, 0},
		"many parked jobs":          {[]func(rig){others, exec(`update rebase.jobs set run_at = '9999-12-31 00:00Z' where lane <> 'big'`)}, 0},
		"a paused lane":             {[]func(rig){others, exec(`insert into rebase.limits (task, lane, paused) values ('t', 'l1', true)`)}, 0},
		"a younger backlog":         {[]func(rig){others, exec(`update rebase.activity set waited = waited / 2`)}, 0},
		"jobs that pass":            {[]func(rig){exec(`update rebase.activity set waited = waited / 2`)}, 60},
		"half as many arrive":       {[]func(rig){func(r rig) { r.Arrive(task, 500, "10 min", nil) }}, 70},
		"large batches arrive":      {[]func(rig){func(r rig) { r.flood(1500, `'big'`, "100 s") }}, 0},
		"no worker":                 {[]func(rig){exec(`delete from rebase.workers`)}, 0},
		"a paused task":             {[]func(rig){exec(`insert into rebase.paused (task) values ('t')`)}, 0},
		"a dead worker's limit":     {[]func(rig){others, exec(deadWorker)}, 40},
		"later jobs, another task":  {[]func(rig){exec(notArrivals)}, 30},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.IdleWorker(task)
			r.flood(3000, `'big'`, "40 min")
			r.Ran(task, 100, 39*time.Minute)
			for _, step := range c.steps {
				step(r)
			}
			require.InDelta(t, c.minutes, r.Stats().Tasks[0].Drain.Minutes(), c.minutes/4)
		})
	}
}

// Three minutes ago, jobs began to arrive faster than they run. The oldest one has only waited for a minute.
func TestAGrowingBacklogIsNamedWithinThreeMinutes(t *testing.T) {
	r := newRig(t)
	r.IdleWorker(task)
	r.Ran(task, 100, 45*time.Second)
	r.Arrive(task, 200, "1 min", nil)
	s := r.Stats().Tasks[0]
	require.True(t, s.Growing)
	require.Zero(t, s.Drain)
}

func TestANewFloodIsNotAGrowingBacklog(t *testing.T) {
	r := newRig(t)
	r.IdleWorker(task)
	r.flood(3000, `''`, "1 min")
	r.Arrive(task, 60, "1 min", nil)
	r.Ran(task, 60, 0)
	s := r.Stats().Tasks[0]
	require.False(t, s.Growing)
	require.Zero(t, s.Drain)
}

func TestAFewArrivalsDoNotProveThatABacklogGrows(t *testing.T) {
	r := newRig(t)
	r.flood(100, `''`, "40 min")
	r.flood(4, `''`, "10 s")
	require.False(t, r.Stats().Tasks[0].Growing)
	r.flood(1, `''`, "10 s")
	require.True(t, r.Stats().Tasks[0].Growing)
}
