package expiry_test

// Expired jobs leave a rate to the living ones, and many of them harm neither other tasks nor the application.

import (
	"context"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// overloads has the number of jobs that arrive for each token.
var overloads = map[string]int{"twice as many": 2, "fifty times as many": 50}

// A rate loses the time of each claim that takes only expired jobs. A trigger makes the overload, so it is the same on any
// machine: whenever a living job is claimed, the next jobs expire. They have no due reminder, so no sweep removes them.
func TestAnOverloadedTaskKeepsItsRateForLivingJobs(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const rate, living = 10, 45
	for name, overload := range overloads {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			r.EnqueueMany("t", living*overload, inAnHour())
			r.Exec(`
create table claimed (at timestamptz, expired boolean);
create function overload() returns trigger language plpgsql as $$
begin
  insert into public.claimed values (now(), new.expires_at <= now());
  update rebase.jobs set expires_at = now() where id between new.id + 1 and new.id + tg_argv[0]::int - 1 and new.expires_at > now();
  return null;
end
$$;
create trigger overload after update on rebase.jobs for each row when (new.runs > old.runs) execute function overload(` + strconv.Itoa(overload) + `)`)
			w := r.Worker(nil)
			w.Register("t", harness.Succeed, &rebase.TaskOptions{Rate: rebase.Rate{Jobs: rate}})
			r.Start(w)
			for n := 1; n <= living; n++ {
				r.Until(func() bool { return r.Count(`status = 'succeeded'`) >= n }, "%d jobs have run", n)
			}
			r.Until(func() bool { return r.Count(`finished_at is null`) == 0 }, "all jobs have ended")

			require.Equal(t, living, r.Count(`status = 'succeeded'`))
			require.Equal(t, living*(overload-1), r.Count(`status = 'cancelled' and attempts = 0`))
			// Claims clear the head until they have found nothing there for a second, which only a stalled machine causes.
			needless := harness.Ask[int](r, `
select count(*)
from (select expired, at - lag(at, 2) over (order by at) as gap from claimed) c
where c.expired and c.gap < interval '1 s'`)
			require.LessOrEqual(t, needless, 1, "only a claim that fails, as by a lock timeout, ends the clearing earlier")
		})
	}
}

// The jobs are stored in advance, each due at the time of its arrival, so a slow machine does not thin them out. A busy
// machine costs any rate some tokens, so the same arrivals without an expiry give the measure.
func TestAnOverloadedTaskRunsAlmostAsManyJobsAsOneWithoutAnExpiry(t *testing.T) {
	pgtest.InLong(t)
	pgtest.Alone(t)
	const rate, lifetime, seconds = 10, 2, 20
	for name, overload := range overloads {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			w := r.Worker(nil)
			for _, task := range []string{"expiring", "lasting"} {
				w.Register(task, harness.Succeed, &rebase.TaskOptions{Rate: rebase.Rate{Jobs: rate}})
			}
			r.Start(w)
			r.WaitForSleep(w)
			began := harness.Ask[time.Time](r, `select now() + interval '1 s'`)
			r.Exec(`select count(*) from rebase.enqueue_many((
				select jsonb_agg(jsonb_build_object('task', t.task, 'expires_in', t.expires_in, 'run_at', $1::timestamptz + i * interval '1 s' / $2::int))
				from generate_series(1, $2::int * $3::int) i, (values ('expiring', $4::int * interval '1 s'), ('lasting', null)) t (task, expires_in)))`,
				began, overload*rate, 2*lifetime+seconds, lifetime)
			from := began.Add(2 * lifetime * time.Second) // the backlog has reached the age at which its jobs expire
			until := from.Add(time.Duration(seconds) * time.Second)
			ran := func(task string) int {
				return r.Count(`task = $1 and status = 'succeeded' and started_at between $2 and $3`, task, from, until)
			}
			r.Until(func() bool { return r.Count(`task = 'expiring' and finished_at is null`) == 0 }, "all jobs have ended")

			t.Logf("of %d tokens, living jobs got %d, and the task without an expiry %d; %d jobs expired",
				rate*seconds, ran("expiring"), ran("lasting"), r.Count(`status = 'cancelled'`))
			require.GreaterOrEqual(t, 100*ran("expiring"), 80*ran("lasting"))
			require.Positive(t, r.Count(`status = 'cancelled' and attempts = 0`))
			require.Zero(t, r.Count(`started_at >= expires_at or status = 'cancelled' and attempts > 0`))
		})
	}
}

// The flood has the higher priority. In the ordinary size, the order of events shows that the other task does not wait
// for it. The long form also measures the times.
func TestManyJobsThatExpireTogetherDelayNeitherOtherTasksNorTheApplication(t *testing.T) {
	pgtest.InCheck(t)
	if harness.Long() {
		pgtest.Alone(t)
	} else {
		t.Parallel()
	}
	r := harness.NewRig(t)
	r.Exec(`create table orders (id bigint generated always as identity)`)
	started := make(chan struct{}, 1)
	w := r.Worker(nil)
	w.Register("flood", harness.Succeed, &rebase.TaskOptions{Priority: 1})
	w.Register("other", func(context.Context, *rebase.Job) error {
		started <- struct{}{}
		return nil
	}, nil)
	jobs := harness.Rounds(20_000, 1_000_000)
	fill := func() {
		r.Exec(`with made as (insert into rebase.jobs (task, expires_at) select 'flood', now() from generate_series(1, $1::int) returning id, expires_at)
			insert into rebase.expiry_reminders select expires_at, id from made`, jobs)
	}
	lasts := func() bool {
		return harness.Ask[bool](r, `select (select true from rebase.jobs where finished_at is null and crashes = 0 and task = 'flood' and lane = ''
			order by run_at desc, id desc limit 1) is true`)
	}
	if !harness.Long() {
		fill()
		r.Enqueue("other", nil)
		r.Start(w)
		harness.Await(t, started)
		require.Greater(t, r.Count(`task = 'flood' and status = 'pending'`), jobs/4)
		r.Until(func() bool { return !lasts() }, "all jobs have expired")
		require.Zero(t, r.Count(`task = 'flood' and attempts > 0 and finished_at is not null`))
		return
	}

	r.Start(w)
	var commits, delays []time.Duration
	probe := func() {
		began := time.Now()
		r.Exec(`with made as (insert into orders default values) select rebase.enqueue('other')`)
		commits = append(commits, time.Since(began))
		harness.Await(t, started)
		delays = append(delays, time.Since(began))
		harness.Pause(100 * time.Millisecond)
	}
	report := func(phase string) (median, longest time.Duration) {
		slices.Sort(commits)
		median, longest = commits[len(commits)/2], slices.Max(delays)
		t.Logf("%s, %d probes: a commit takes %v, and %v at the 99th percentile; the other task starts after at most %v",
			phase, len(commits), median, commits[len(commits)*99/100], longest)
		commits, delays = nil, nil
		return median, longest
	}
	for range 300 {
		probe()
	}
	usual, _ := report("before")
	fill()
	began := time.Now()
	r.Q.Wake()
	for lasts() {
		probe()
	}
	median, longest := report("while the jobs expire")
	t.Logf("%d jobs have expired in %v", jobs, time.Since(began))
	require.Less(t, longest, time.Second)
	require.Less(t, median, 2*usual)
	require.Zero(t, r.Count(`task = 'flood' and attempts > 0 and finished_at is not null`))
}
