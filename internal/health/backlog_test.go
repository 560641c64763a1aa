package health_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestAFloodIsAFactBeforeItsJobsAreLate(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	s.IdleWorker("index")
	s.Exec(`insert into rebase.jobs (task) select 'index' from generate_series(1, 6000)`)
	report := s.verdict()
	require.Equal(t, health.OK, report.Level)
	require.Equal(t, []health.Kind{health.KindBacklog}, kinds(report))
	require.Regexp(t, `^index has a backlog: 6,000 jobs wait, the oldest for [^.]*\. No job ended in the last minute\. Job \d+ of index has been due`, report.Findings[0].Sentence)
	s.Exec(`update rebase.jobs set created_at = now() - interval '20 min', run_at = now() - interval '20 min'`)
	require.NotContains(t, kinds(s.verdict()), health.KindBacklog)
}

func TestABacklogBehindALimitNamesItAndGetsNoAdviceToAddSlots(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for want, limits := range map[string]rebase.Limits{
		"a rate applies":                    {Rate: rebase.Rate{Jobs: 5}},
		"its task has a limit of 2 jobs":    {Slots: 2},
		`lane "acme" is at its limit of 1.`: {Lane: "acme", Slots: 1},
	} {
		s := newScene(t)
		s.IdleWorker("index")
		limits.Task = "index"
		s.must(s.Q.SetLimits(s.ctx, limits))
		s.Claimed(s.Enqueue("index", &rebase.EnqueueOptions{Lane: "acme"}))
		s.Exec(`insert into rebase.jobs (task, lane) select 'index', 'acme' from generate_series(1, 6000)`)
		f := s.findingOf(s.Stats(), health.KindBacklog)
		require.Contains(t, f.Sentence, want)
		require.Regexp(t, `(?i)more workers do not help`, f.Next)
	}
}

func TestSuccessesEndTheAdviceToPauseBeforeTheWorkersReportThem(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	s.loses("embed", "", harness.ErrBoom)
	s.Later("3 min")
	s.loses("embed", "", harness.ErrBoom)
	s.Enqueue("embed", nil)
	const succeedSQL = `insert into rebase.jobs (task, status, finished_at) select $1, 'succeeded', now() from generate_series(1, 5)`
	s.Exec(succeedSQL, "other")
	s.advises(health.PauseTask)
	s.Exec(succeedSQL, "embed")
	s.advises(health.Redrive)
}

func TestAFloodThatFillsTheSlotsNamesItsLane(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.IdleWorker("index")
	s.Exec(`update rebase.workers set concurrency = 1`)
	s.Claimed(s.Enqueue("index", nil))
	s.Exec(`update rebase.jobs set locked_by = (select id from rebase.workers)`)
	s.Exec(`update rebase.claims set worker = (select id from rebase.workers)`)
	s.Exec(`insert into rebase.jobs (task, lane) select 'index', 'acme' from generate_series(1, 6000)`)
	require.Contains(t, s.findingOf(s.Stats(), health.KindBacklog).Sentence, "It is in lane “acme”.")
}
