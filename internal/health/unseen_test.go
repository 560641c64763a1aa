package health_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// lanesSQL gives $2 lanes whose names begin with $1 a job that is due in $3.
const lanesSQL = `insert into rebase.jobs (task, lane, run_at) select 't', $1::text || i, now() + $3::interval from generate_series(1, $2::int) i`

const lateJobsSQL = `
insert into rebase.jobs (task, lane, run_at, created_at) select 't', $1, now() - $3::interval, now() - $3::interval from generate_series(1, $2::int)`

func TestTheVerdictSaysWhenABacklogCanHideLateLanes(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	s.Exec(`insert into rebase.workers (id, host, tasks, concurrency, lease) values ('w', 'h', '{t}', 5, '5 min')`)
	s.Exec(lanesSQL, "z", rebase.StatsCap+100, -6*time.Minute)
	require.Equal(t, health.Watch, s.verdict().Level, "the oldest lanes are known, however many are due")

	s.Exec(`delete from rebase.jobs`)
	s.must(s.Q.PauseLane(s.ctx, "t", "paused"))
	s.Exec(lateJobsSQL, "paused", 1000, 2*time.Hour)
	s.Exec(lateJobsSQL, "a", 1, time.Hour)
	s.Exec(lanesSQL, "y", 100, time.Hour)
	s.Exec(lanesSQL, "z", rebase.StatsCap-2, time.Duration(0))
	require.Equal(t, []health.Kind{health.KindStalled, health.KindLanePaused}, kinds(s.verdict()), "the due lanes fit the sample")

	s.Exec(lanesSQL, "x", 100, time.Duration(0))
	report := s.verdict()
	require.Equal(t, []health.Kind{health.KindUnchecked, health.KindLanePaused}, kinds(report))
	require.Equal(t, health.Unknown, report.Level)
	require.Equal(t, "t", report.Findings[0].Task)

	s.Exec(`insert into rebase.limits (task, lane, paused) select distinct task, lane, true from rebase.jobs where lane > 'q'`)
	require.Equal(t, health.Unknown, s.verdict().Level, "each lane of the sample is paused")

	s.Exec(lateJobsSQL, "", 1, time.Hour)
	require.Equal(t, health.Act, s.verdict().Level, "jobs without a lane are always seen")
}

func TestFutureJobsHideNoLateJobWhoseWorkerHasDied(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	s.Exec(lanesSQL, "a", rebase.StatsCap+100, time.Hour)
	s.Exec(lateJobsSQL, "m", 1, time.Hour)
	s.Exec(`update rebase.jobs set crashes = 1`)
	task := s.Stats().Tasks[0]
	require.InDelta(t, time.Hour, task.OldestReady, float64(time.Minute))
	require.InDelta(t, time.Hour, task.Behind, float64(time.Minute))
	require.Equal(t, health.Act, s.verdict().Level)
}

func TestAHeldOrLimitedBacklogHidesNoLateLane(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.Exec(lanesSQL, "a", 1000, time.Hour)
	s.Exec(lanesSQL, "z", rebase.StatsCap+100, time.Hour)
	s.Exec(lateJobsSQL, "backlog", 1000, 2*time.Hour)
	s.Exec(lateJobsSQL, "m", 1, time.Hour)
	s.Exec(`insert into rebase.limits (task, lane, held_until) values ('t', 'backlog', now() + interval '1 hour')`)
	require.Equal(t, 2, s.Stats().Tasks[0].TroubledLanes)
	s.Exec(`update rebase.limits set held_until = null, slots = 1`)
	require.Equal(t, 2, s.Stats().Tasks[0].TroubledLanes)
}

func TestTheVerdictSaysWhenAPausedBacklogOfReapedJobsCanHideLateLanes(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	s.Exec(`insert into rebase.workers (id, host, tasks, concurrency, lease) values ('w', 'h', '{t}', 5, '5 min')`)
	s.must(s.Q.PauseLane(s.ctx, "t", "paused"))
	s.Exec(lateJobsSQL, "paused", rebase.StatsCap+100, 2*time.Hour)
	s.Exec(`update rebase.jobs set crashes = 1`)
	require.Equal(t, health.Watch, s.verdict().Level, "no other lane has a job")

	s.Exec(lateJobsSQL, "z", 1, time.Hour)
	require.Equal(t, health.Act, s.verdict().Level, "the late job is in another index")

	s.Exec(`update rebase.jobs set crashes = 1 where lane = 'z'`)
	require.Equal(t, []health.Kind{health.KindUnchecked, health.KindLanePaused}, kinds(s.verdict()))
}
