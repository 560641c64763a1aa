package health_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestTheVerdictExplainsTheWorstLateTasksAndCountsTheOthers(t *testing.T) {
	t.Parallel()
	var late []task
	for i := range 7 {
		late = append(late, task{Task: fmt.Sprint("t", i), Ready: 9, Behind: time.Duration(70+i) * time.Minute})
	}
	late = append(late, task{Task: "u", Ready: 720, Behind: 16 * time.Minute, Stalled: true}, task{Task: "v", Ready: 1, Behind: 6 * time.Minute})
	report := newScene(t).verdictOn(served(late...))
	require.Equal(t, "Act now: u is behind, and 7 more problems", report.Heading)
	require.Len(t, report.Findings, 6)
	rest := report.Findings[5]
	require.Equal(t, "4 more findings of the kind “behind”: t2 is behind; t1 is behind; t0 is behind; v is behind.", rest.Sentence)
	require.Equal(t, health.Act, rest.Level)
	require.Equal(t, 4, rest.Omitted)
}

func TestEachShortenedListIsCounted(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const schedules = `insert into rebase.schedules (id, task, cron, zone, paused, error) select 's' || i, 'a', '@daily', 'UTC', `
	for kind, sql := range map[health.Kind]string{
		health.KindUnserved:       `insert into rebase.jobs (task, run_at) select 't' || i, now() - interval '9 min'`,
		health.KindTaskPaused:     `insert into rebase.paused (task) select 't' || i`,
		health.KindLanePaused:     `insert into rebase.limits (task, lane, paused) select 't' || i % 2, 'l' || i, true`,
		health.KindHold:           `insert into rebase.limits (task, lane, held_until) select 'a', 'l' || i, now() + interval '1 hour'`,
		health.KindSchedulePaused: schedules + `true, null`,
		health.KindScheduleHalted: schedules + `false, 'unknown zone'`,
		health.KindDeadLetters:    `insert into rebase.jobs (task, status, dead, finished_at) select 't' || i, 'failed', true, now()`,
	} {
		s := newScene(t)
		s.IdleWorker("a")
		s.Exec(sql + ` from generate_series(1, 8) i`)
		report := s.verdict()
		require.Equal(t, []health.Kind{kind, kind, kind, kind, kind, kind}, kinds(report))
		require.Equal(t, 3, report.Findings[5].Omitted, kind)
		require.Equal(t, report.Level, report.Findings[5].Level, kind)
		require.Contains(t, report.Heading, ", and 7 more ", kind)
	}
}

func TestOfManyTasksWithoutAWorkerTheLargestComesFirst(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.IdleWorker("other")
	s.Exec(`insert into rebase.jobs (task, run_at) select 't' || least(i, 6), now() - (30 - least(i, 6)) * interval '1 min' from generate_series(1, 20) i`)
	require.Equal(t, "Act now: no worker serves t6, and 5 more problems", s.verdict().Heading)
}
