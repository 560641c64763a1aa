package schedules_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Each multiple of the interval makes one job, with any number of workers, and its time does not drift.
func TestAnIntervalFiresOnceAtEachOfItsMultiples(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	for range 3 {
		w := r.Worker(nil)
		w.Schedule(rebase.Schedule{ID: "tick", Every: time.Second, Task: "tick"})
		r.Start(w)
	}
	r.Until(func() bool { return r.Count(`true`) >= 3 }, "three slots have fired")
	require.Equal(t, 0, r.Count(`slot <> date_trunc('second', slot)`))
	require.Equal(t, r.Count(`true`), harness.Ask[int](r, `select count(distinct slot) from rebase.jobs`))
	s := state(r, "tick")
	require.Equal(t, time.Second, s.Every)
	require.Empty(t, s.Cron)
	require.NoError(t, r.Q.SetSchedule(t.Context(), s.Schedule), "the state of a schedule is a valid schedule")
}

// A row can have this error from a worker that did not know intervals.
func TestAnIntervalThatAnOlderWorkerCouldNotFireIsRepaired(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	set(r, rebase.Schedule{ID: "tick", Every: time.Hour, Task: "tick"})
	r.Exec(`update rebase.schedules set error = 'rebase: schedule "tick": cron: "@every 1h0m0s": unknown', next_run_at = null, next_slot = null`)
	r.Fired()
	s := state(r, "tick")
	require.Empty(t, s.Error)
	require.Equal(t, s.NextRunAt.Truncate(time.Hour), s.NextRunAt)
	require.True(t, s.NextRunAt.After(time.Now().Add(-time.Hour)))
}

func TestAnIntervalThatCannotWorkIsRefused(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for want, s := range map[string]rebase.Schedule{
		"every: 1.5s is not":               {Every: 1500 * time.Millisecond},
		"every: -1m0s is not":              {Every: -time.Minute},
		`every: 1m0s, and cron is "@dai`:   {Every: time.Minute, Cron: "@daily"},
		`cron: "@every 5m": intervals are`: {Cron: "@every 5m"},
	} {
		s.ID, s.Task = "s", "t"
		err := r.Q.SetSchedule(t.Context(), s)
		require.ErrorContains(t, err, want)
	}
}

// The firer shares its connection with results and other duties, so it can be late by more than a short interval.
func TestAWorkerThatIsLateMissesNoSlot(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	f := firer(r)
	_, err := f.Query(t.Context())
	require.NoError(t, err)
	set(r, rebase.Schedule{ID: "one", Every: time.Second, Task: "one"})
	set(r, rebase.Schedule{ID: "skip", Every: time.Second, Task: "skip", CatchUp: rebase.CatchUpSkip})
	set(r, rebase.Schedule{ID: "alone", Every: time.Second, Task: "alone", CatchUp: rebase.CatchUpSkip, NoOverlap: true})
	r.Until(func() bool {
		return harness.Ask[bool](r, `select max(next_run_at) < now() - interval '1 second' from rebase.schedules`)
	}, "two slots are due")
	_, err = f.Duty(t.Context(), time.Now())
	require.NoError(t, err)
	for _, id := range []string{"one", "skip"} {
		require.Zero(t, state(r, id).Missed, id)
		require.GreaterOrEqual(t, r.Count(`task = $1`, id), 2, id)
	}
	require.Equal(t, 1, r.Count(`task = 'alone'`))
}

func TestCatchUpAppliesToSlotsBeforeTheWorkerAndAfterAnOutage(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ running, late time.Duration }{
		"before the worker": {0, 5 * time.Second}, "after an outage": {time.Hour, 20 * time.Second},
	} {
		r := newRig(t)
		f := firer(r)
		f.RunningSince(time.Now().Add(-c.running))
		set(r, rebase.Schedule{ID: "tick", Every: time.Second, Task: "tick"})
		r.Exec(`update rebase.schedules set next_slot = next_slot - $1::interval, next_run_at = next_run_at - $1::interval`, c.late)
		_, err := f.Duty(t.Context(), time.Now())
		require.NoError(t, err)
		require.Equal(t, 1, r.Jobs(), name)
		require.NotZero(t, state(r, "tick").Missed, name)
	}
}
