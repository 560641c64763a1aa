package cli_test

// Answers that come after a change, and the questions before a signal and a firing.

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestARetryLeavesAJobThatHasRunDuringItsQuestion(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	r := harness.NewRigOn(t, d.pool)
	for range 2 {
		r.Ended(r.Enqueue("a", nil), rebase.StatusFailed)
	}
	result := d.answerAfter(func() {
		require.NoError(t, d.q.Retry(t.Context(), 1))
		r.Once("a", nil, harness.Succeed)
	}, "retry", "1", "2")
	require.Contains(t, result.err, "job 1 has changed since the question")
	require.Equal(t, []rebase.Status{rebase.StatusSucceeded, rebase.StatusPending}, []rebase.Status{r.Status(1), r.Status(2)})
}

func TestRunNowLeavesAJobThatHasRunDuringItsQuestion(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	r := harness.NewRigOn(t, d.pool)
	r.EnqueueMany("a", 2, &rebase.EnqueueOptions{Delay: time.Hour})
	result := d.confirmAfter(func() {
		r.Exec(`update rebase.jobs set run_at = now() where id = 1`)
		r.Once("a", nil, func(context.Context, *rebase.Job) error { return rebase.Snooze(time.Hour) })
	}, "run-now", "--task", "a")
	require.Contains(t, result.out, "brought forward 1 of 2 jobs")
}

func TestALimitDoesNotUndoAChangeDuringItsQuestion(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.ok("limit", "a", "--slots", "2", "--rate", "30/min", "--yes")
	result := d.answerAfter(func() { d.ok("limit", "a", "--rate", "5/min", "--yes") }, "limit", "a", "--slots", "3")
	require.Contains(t, result.err, "the limits have changed since the question")
	require.Equal(t, "2 5", harness.Ask[string](harness.NewRigOn(t, d.pool), `select slots || ' ' || jobs from rebase.limits`))
}

func TestALateSignalAndAnOverlappingFiringAskOnATerminalAndWarnAScript(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	r := harness.NewRigOn(t, d.pool)
	r.Enqueue("a", nil)
	r.Once("a", nil, func(ctx context.Context, job *rebase.Job) error {
		_, _, err := rebase.Signal[bool]("approved").Await(ctx, job, time.Hour)
		return err
	})
	r.Later("2 hours")
	require.NoError(t, d.q.SetSchedule(t.Context(), rebase.Schedule{ID: "s", Task: "b", Cron: harness.DistantCron(), NoOverlap: true}))
	require.Empty(t, d.run("schedules", "fire", "s").err)
	rows := func() int {
		return harness.Ask[int](r, `select (select count(*) from rebase.jobs) + (select count(*) from rebase.steps)`)
	}
	for warning, args := range map[string][]string{
		"The wait has reached its deadline":       {"signal", "1", "approved", "true"},
		"The schedule has NoOverlap, and its job": {"schedules", "fire", "s"},
	} {
		before := rows()
		d.terminal, d.stdin = true, "no\n"
		require.Contains(t, d.run(args...).err, warning)
		require.Equal(t, before, rows(), warning)
		d.terminal = false
		require.Contains(t, d.run(args...).err, warning)
		require.Equal(t, before+1, rows(), warning)
	}
}
