package schedules_test

// A schedule with RunOnStart also fires when a worker starts.

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/upkeep/schedules"
)

const report rebase.Task[int] = "report"

func onStart(id string) rebase.Schedule {
	return rebase.Schedule{ID: id, Cron: "0 0 29 2 *", Task: "report", Lane: id, RunOnStart: true}
}

func TestEachStartRunsAJobWithTheTypedPayload(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	got := make(chan int, 1)
	for version := range 3 {
		w := r.Worker(nil)
		report.Schedule(w, rebase.Schedule{ID: "s", Cron: "0 0 29 2 *", RunOnStart: true}, version)
		report.Handle(w, func(_ context.Context, _ *rebase.Job, n int) error { got <- n; return nil }, nil)
		if version == 0 {
			_, err := w.RunOnce(t.Context())
			require.NoError(t, err)
		} else {
			r.Start(w)
		}
		require.Equal(t, version, harness.Await(t, got))
	}
	require.Equal(t, 3, r.Count(`idempotency_key is null`))
	require.Zero(t, state(r, "s").LastSlot)
}

func TestTheEarlierJobAndAPauseDetermineWhetherAStartMakesAJob(t *testing.T) {
	t.Parallel()
	succeeds := func(r *harness.Rig, id int64) { r.Ended(id, rebase.StatusSucceeded) }
	for name, c := range map[string]struct {
		noOverlap bool
		then      func(r *harness.Rig, id int64)
		jobs      int
	}{
		"pending":                 {false, func(*harness.Rig, int64) {}, 1},
		"running":                 {false, (*harness.Rig).Claimed, 2},
		"running, with NoOverlap": {true, (*harness.Rig).Claimed, 1},
		"ended, with NoOverlap":   {true, succeeds, 2},
		"paused": {false, func(r *harness.Rig, id int64) {
			succeeds(r, id)
			require.NoError(r.T, r.Q.PauseSchedule(r.T.Context(), "s"))
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			s := onStart("s")
			s.NoOverlap = c.noOverlap
			first := firer(r, s)
			duty(r, first)
			c.then(r, harness.Ask[int64](r, `select id from rebase.jobs`))
			duty(r, first)
			require.Equal(t, 1, r.Jobs(), "a worker starts only once")
			duty(r, firer(r, s))
			require.Equal(t, c.jobs, r.Jobs())
		})
	}
}

func TestWorkersThatStartTogetherLeaveOnePendingJob(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	var starting sync.WaitGroup
	var errs [4]error
	for i := range errs {
		f := firer(r, onStart("a"), onStart("b"))
		starting.Go(func() { _, errs[i] = f.Duty(t.Context(), time.Now()) })
	}
	starting.Wait()
	require.Zero(t, errs)
	require.Equal(t, []string{"a", "b"}, harness.List[string](r, `select lane from rebase.jobs order by lane`))
}

func TestASlotDoesNotOverlapTheJobOfAStart(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := onStart("s")
	s.Cron = "* * * * *"
	s.NoOverlap = true
	f := firer(r, s)
	duty(r, f)
	r.Due("s", 1)
	duty(r, f)
	require.Equal(t, 1, r.Jobs())
	require.Positive(t, state(r, "s").Missed)
}

func TestALockedScheduleStartsLaterAndDelaysNoOther(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	f := firer(r, onStart("a"), onStart("b"))
	require.NoError(t, f.Tend(t.Context()))
	tx := r.Begin(pgx.TxOptions{})
	_, err := tx.Exec(t.Context(), `select from rebase.schedules where id = 'a' for update`)
	require.NoError(t, err)
	wait, err := f.Duty(t.Context(), time.Now())
	require.NoError(t, err)
	require.LessOrEqual(t, wait, schedules.Retry)
	require.Equal(t, []string{"b"}, harness.List[string](r, `select lane from rebase.jobs`))
	require.NoError(t, tx.Rollback(t.Context()))
	duty(r, f)
	require.Equal(t, 2, r.Jobs())
}

func TestSetScheduleRejectsRunOnStart(t *testing.T) {
	t.Parallel()
	var invalid *rebase.ScheduleError
	require.ErrorAs(t, newRig(t).Q.SetSchedule(t.Context(), onStart("s")), &invalid)
	require.Equal(t, "run_on_start", invalid.Field)
}

func TestAnInvalidTypedSchedulePanics(t *testing.T) {
	t.Parallel()
	w := newRig(t).Worker(nil)
	for want, s := range map[string]rebase.Schedule{
		`cron: "": a schedule needs Cron or Every`:                                       {ID: "s", RunOnStart: true},
		`task: "mail", but the schedule is declared for "report"`:                        {ID: "s", Cron: "@daily", Task: "mail"},
		`payload: the field has a value of type string; pass it as the argument instead`: {ID: "s", Cron: "@daily", Payload: "x"},
	} {
		require.PanicsWithValue(t, `rebase: schedule "s": `+want, func() { report.Schedule(w, s, 1) })
	}
	require.NotPanics(t, func() { report.Schedule(w, minutely("s"), 1) }, "a schedule may name its own task")
}

func TestWithoutNoOverlapAStartIgnoresThePendingJobOfASlot(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := minutely("s")
	f := firer(r, s)
	duty(r, f)
	r.Due("s", 1)
	duty(r, f)
	require.Positive(t, r.Count(`idempotency_key is not null`))
	s.RunOnStart = true
	for range 2 {
		duty(r, firer(r, s))
		require.Equal(t, 1, r.Count(`idempotency_key is null`))
	}
}
