// Package census_test checks the numbers that Stats reports for large queues.
package census_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/store/census"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

type rig struct{ *harness.Rig }

func newRig(t *testing.T) rig {
	t.Parallel()
	return rig{harness.NewRig(t)}
}

// newSparseRig has only a few jobs in a page, so that 30,000 jobs fill more pages than a sample reads.
func newSparseRig(t *testing.T) rig {
	pgtest.InCheck(t)
	r := newRig(t)
	r.Exec(`alter table rebase.jobs set (fillfactor = 10, autovacuum_enabled = off)`)
	return r
}

// The run times of the kinds of pending jobs.
const (
	ready  = `now()`
	later  = `now() + interval '1 day'`
	parked = schema.Parked + `::timestamptz`
)

func (r rig) add(task string, n int, runAt string) {
	r.Exec(`insert into rebase.jobs (task, run_at) select $1, `+runAt+` from generate_series(1, $2::int)`, task, n)
}

func (r rig) addDead(task string, n int) {
	r.Exec(`insert into rebase.jobs (task, status, dead, finished_at) select $1, 'failed', true, now() from generate_series(1, $2::int)`, task, n)
}

// statsWith calls Stats, and lets change replace each statement that takes a sample.
func (r rig) statsWith(change func(*pg.Statement)) *rebase.Stats {
	pool, _ := bridge.Queue(r.Q)
	ctx := pool.ReadWith(r.T.Context(), func(_ context.Context, round ...pg.Statement) error {
		for i := range round {
			if strings.Contains(round[i].SQL, "p.ctid") {
				change(&round[i])
			}
		}
		return pool.Read(r.T.Context(), round...)
	})
	s, err := r.Q.Stats(ctx)
	require.NoError(r.T, err)
	return s
}

// stats calls Stats, and reports whether it has taken a sample.
func (r rig) stats() (s *rebase.Stats, sampled bool) {
	s = r.statsWith(func(*pg.Statement) { sampled = true })
	return s, sampled
}

func (r rig) task(s *rebase.Stats, name string) *rebase.TaskStats {
	i := slices.IndexFunc(s.Tasks, func(t rebase.TaskStats) bool { return t.Task == name })
	require.NotEqual(r.T, -1, i, "Stats lacks the task %s", name)
	return &s.Tasks[i]
}

func TestOtherTasksDoNotReduceTheCountOfABacklog(t *testing.T) {
	r := newRig(t)
	r.Exec(`insert into rebase.jobs (task) select 'small' || i from generate_series(1, 19) i`)
	r.Exec(`insert into rebase.jobs (task, lane, crashes) select 'flood', (array['', 'a', 'b'])[i % 3 + 1], i % 2 from generate_series(1, 4000) i`)
	r.add("flood", 300, later)
	r.add("flood", 3, parked)
	s, sampled := r.stats()
	flood := r.task(s, "flood")
	require.Equal(t, []int{4000, 303, 3}, []int{flood.Ready, flood.Scheduled, flood.Parked})
	require.True(t, flood.Capped)
	require.False(t, flood.Estimated)
	require.False(t, sampled, "so few jobs are counted")
}

func TestALargeBacklogIsEstimatedAndSmallNumbersStayExact(t *testing.T) {
	r := newSparseRig(t)
	r.add("flood", 30_000, ready)
	r.add("flood", 1234, later)
	r.add("flood", 3, parked)
	r.add("other", 2777, ready)
	s := r.Stats()
	flood, other := r.task(s, "flood"), r.task(s, "other")
	require.True(t, flood.Estimated)
	require.InEpsilon(t, 30_000, flood.Ready, 0.02)
	require.Equal(t, "about 30,000", format.Ready(flood).String())
	require.Equal(t, "1,237", format.Scheduled(flood).String())
	require.Equal(t, 3, flood.Parked)
	require.Equal(t, 2777, other.Ready)
	require.False(t, other.Estimated)

	r.Exec(`update rebase.jobs set status = 'succeeded', finished_at = now() where id <= 15000`)
	require.InEpsilon(t, 15_000, r.task(r.Stats(), "flood").Ready, 0.02, "the next call sees the backlog fall")
}

func TestASampleIsReusedUntilManyJobsAreReady(t *testing.T) {
	r := newSparseRig(t)
	r.add("remind", 30_000, later)
	_, sampled := r.stats()
	require.True(t, sampled)

	r.add("remind", 77, ready)
	s, sampled := r.stats()
	require.False(t, sampled)
	require.InEpsilon(t, 30_000, r.task(s, "remind").Scheduled, 0.02)
	require.Equal(t, 77, r.task(s, "remind").Ready, "counts are never reused")

	r.add("remind", 10_000, ready)
	s, sampled = r.stats()
	require.True(t, sampled)
	require.InEpsilon(t, 10_077, r.task(s, "remind").Ready, 0.02)
}

func TestAnExactNumberIsNotReused(t *testing.T) {
	r := newRig(t)
	r.add("remind", 6000, later)
	require.Equal(t, 6000, r.task(r.Stats(), "remind").Scheduled)
	r.Exec(`delete from rebase.jobs where id <= 10`)
	remind := r.task(r.Stats(), "remind")
	require.Equal(t, 5990, remind.Scheduled)
	require.False(t, remind.Estimated)
}

func TestNewerDeadLettersDoNotHideThoseOfAnotherTask(t *testing.T) {
	r := newRig(t)
	r.addDead("old", 30)
	r.addDead("new", rebase.StatsCap+1)
	require.NoError(t, r.Q.PauseTask(t.Context(), "old"))
	s := r.Stats()
	require.Equal(t, rebase.StatsCap+31, s.DeadLetters)
	require.False(t, s.DeadLettersEstimated)
	require.Equal(t, 30, r.task(s, "old").DeadLetters)
	require.True(t, r.task(s, "old").Paused)
}

func TestTheDeadLettersOfEachTaskAreCountedAfterALargeOutage(t *testing.T) {
	r := newSparseRig(t)
	r.Exec(`insert into rebase.jobs (task, status, dead, finished_at) select 't' || i % 600, 'failed', true, now() from generate_series(1, 54000) i`)
	s, sampled := r.stats()
	require.False(t, sampled || s.DeadLettersEstimated)
	require.Equal(t, 54_000, s.DeadLetters)
	require.Len(t, s.Tasks, 600)
	for _, task := range s.Tasks {
		require.Equal(t, 90, task.DeadLetters)
	}
}

func TestStatsReportsMinimumsIfTheCensusFailsOrIsSlow(t *testing.T) {
	for name, c := range map[string]struct{ sql, dead string }{"fails": {`select 1 / 0`, "6,000"}, "is slow": {`select pg_sleep(3600)`, "5,000+"}} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.IdleWorker("flood")
			r.add("flood", 6000, `now() - interval '40 min'`)
			r.add("flood", 3, later)
			r.addDead("flood", 6000)

			s := r.statsWith(func(sample *pg.Statement) { *sample = pg.Statement{SQL: c.sql} })
			flood := r.task(s, "flood")
			require.True(t, flood.Minimum)
			require.Equal(t, "5,001+", format.Ready(flood).String())
			require.Equal(t, "3", format.Scheduled(flood).String())
			require.Equal(t, c.dead, format.Dead(s, s.DeadLetters).String())
		})
	}
}

// Each of the three first counts needs less than the census's two seconds.
func TestTheTimeLimitAppliesToAllStatementsOfARoundTogether(t *testing.T) {
	r := newRig(t)
	pool, _ := bridge.Queue(r.Q)
	ctx := pool.ReadWith(t.Context(), func(_ context.Context, round ...pg.Statement) error {
		for i := range round {
			if strings.Contains(round[i].SQL, "rebase.jobs") {
				round[i] = pg.Statement{SQL: `select pg_sleep(0.8)`}
			}
		}
		return pool.Read(t.Context(), round...)
	})
	_, err := new(census.Taker).Take(ctx, pool, census.Request{Tasks: map[string]time.Time{"flood": time.Now()}})
	require.ErrorContains(t, err, "57014")
}

func TestASampleReadsALimitedNumberOfPages(t *testing.T) {
	r := newSparseRig(t)
	r.add("flood", 50_000, ready)
	require.Greater(t, harness.Ask[int](r.Rig, `select pg_relation_size('rebase.jobs') / 8192`), 2*4096)
	var found []struct{ Plan *harness.PlanNode }
	r.statsWith(func(sample *pg.Statement) {
		sample.SQL = "explain (analyze, buffers, timing off, format json) " + sample.SQL
		sample.Rows = pg.Scan(&found)
	})
	plan := found[0].Plan
	require.Less(t, plan.Hit+plan.Read, 4096+100, plan.Text(0))
}
