package schedules_test

// Schedules as they are declared, set and read: what the table contains, and when it may
// change. Instants are given where the decision is a function of them; rows are moved by SQL,
// the clock never is.

import (
	"fmt"
	"log/slog"
	"math"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// minutely is a schedule that is due at every minute.
func minutely(id string) rebase.Schedule {
	return rebase.Schedule{ID: id, Cron: "* * * * *", Task: "report"}
}

// set makes or changes a schedule at run time.
func set(r *harness.Rig, s rebase.Schedule) {
	r.T.Helper()
	require.NoError(r.T, r.Q.SetSchedule(r.T.Context(), s))
}

// slotOf lets a daily schedule be due for the slot of midnight n days ago, and no other: its
// offset becomes as long.
func slotOf(r *harness.Rig, id string, n int) {
	r.T.Helper()
	r.Exec(`update rebase.schedules set next_slot = date_trunc('day', now(), 'UTC') - $2 * interval '24 hours', run_offset = $2 * interval '24 hours',
		next_run_at = date_trunc('day', now(), 'UTC') where id = $1`, id, n)
}

// shift moves all schedules and what is known of their slots back in time, as if it had passed.
func shift(r *harness.Rig, d time.Duration) {
	r.T.Helper()
	r.Exec(`update rebase.schedules set next_slot = next_slot - $1::interval, next_run_at = next_run_at - $1::interval, last_slot = last_slot - $1::interval`, d)
	r.Exec(`update rebase.schedule_slots set slot = slot - $1::interval, fired_at = fired_at - $1::interval`, d)
}

// firer steps a worker that declares the schedules.
func firer(r *harness.Rig, declared ...rebase.Schedule) *Firer {
	w := r.Worker(nil)
	for _, s := range declared {
		w.Schedule(s)
	}
	f := NewFirer(r.T.Context(), w)
	r.T.Cleanup(f.Close)
	return f
}

// duty lets the firer do what it has to now.
func duty(r *harness.Rig, f *Firer) {
	r.T.Helper()
	_, err := f.Duty(r.T.Context(), time.Now())
	require.NoError(r.T, err)
}

// state is one schedule as Schedules lists it.
func state(r *harness.Rig, id string) *rebase.ScheduleState {
	r.T.Helper()
	for s, err := range r.Q.Schedules(r.T.Context()) {
		require.NoError(r.T, err)
		if s.ID == id {
			return s
		}
	}
	require.FailNow(r.T, "no schedule "+id)
	return nil
}

func instant(t *testing.T, s string) time.Time {
	t.Helper()
	at, err := time.Parse(time.RFC3339, s)
	require.NoError(t, err)
	return at.UTC()
}

// Declared without I/O, written when Run has reached the database, with all its fields.
func TestDeclaredScheduleIsWrittenByRunAndNotBefore(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	w := r.Worker(nil)
	w.Schedule(rebase.Schedule{
		ID: "nightly", Cron: "30 4 * * *", Zone: "Europe/Paris", Task: "report", Lane: "north", Payload: map[string]int{"n": 7}, MaxAttempts: 5,
		Meta: map[string]string{"by": "code"}, Window: time.Minute, CatchUp: rebase.CatchUpAll(3), NoOverlap: true,
	})
	require.Zero(t, harness.Ask[int](r, `select count(*)::int from rebase.schedules`))
	r.Start(w)
	r.Until(func() bool { return harness.Ask[int](r, `select count(*)::int from rebase.schedules`) == 1 }, "the schedule is written")
	s := state(r, "nightly")
	require.True(t, s.Declared)
	require.Equal(t, "30 4 * * *", s.Cron)
	require.Equal(t, "Europe/Paris", s.Zone)
	require.Equal(t, "report", s.Task)
	require.Equal(t, "north", s.Lane)
	require.JSONEq(t, `{"n": 7}`, fmt.Sprintf("%s", s.Payload))
	require.Equal(t, 5, s.MaxAttempts)
	require.Equal(t, map[string]string{"by": "code"}, s.Meta)
	require.Equal(t, time.Minute, s.Window)
	require.Equal(t, rebase.CatchUpAll(3), s.CatchUp)
	require.True(t, s.NoOverlap)
	require.True(t, s.LastSlot.IsZero())
	require.Zero(t, s.Missed)
	require.True(t, s.NextRunAt.After(harness.Ask[time.Time](r, `select now()`)))
	paris, err := time.LoadLocation("Europe/Paris")
	require.NoError(t, err)
	slot := s.NextRunAt.Add(-stepper.ScheduleOffset(s.Schedule)).In(paris)
	require.Equal(t, "04:30:00", slot.Format(time.TimeOnly))
}

// A declaration that another version changed is asserted again, and SetSchedule on it lasts no
// longer.
func TestDeclarationIsAssertedAgain(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	f := firer(r, minutely("a"))
	require.NoError(t, f.Tend(t.Context()))
	set(r, rebase.Schedule{ID: "a", Cron: "0 0 1 1 *", Task: "other"})
	require.False(t, state(r, "a").Declared)
	require.NoError(t, f.Do(t.Context(), time.Now().Add(time.Minute)))
	s := state(r, "a")
	require.True(t, s.Declared)
	require.Equal(t, "* * * * *", s.Cron)
	require.Equal(t, "report", s.Task)
}

// Of two versions that live at the same time, the one that came last wins, and the other
// leaves it alone; when the last is gone the older asserts its own.
func TestLastLiveDeclarationWins(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	old, young := firer(r, minutely("a")), firer(r, rebase.Schedule{ID: "a", Cron: "@hourly", Task: "report"})
	for _, f := range []*Firer{old, young} {
		require.NoError(t, f.Appear(t.Context()))
	}
	r.Exec(`update rebase.workers set started_at = started_at - interval '1 hour' where id = $1`, old.Name())
	for range 2 {
		require.NoError(t, old.Tend(t.Context()))
		require.NoError(t, young.Tend(t.Context()))
		require.NoError(t, old.Tend(t.Context()))
		require.Equal(t, "@hourly", state(r, "a").Cron)
	}
	r.Exec(`delete from rebase.workers where id = $1`, young.Name())
	require.NoError(t, old.Tend(t.Context()))
	require.Equal(t, "* * * * *", state(r, "a").Cron)
}

// Two versions that started at one instant don't undo each other's declaration indefinitely.
func TestVersionsThatStartTogetherDoNotTakeTurns(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a, b := firer(r, minutely("a")), firer(r, rebase.Schedule{ID: "a", Cron: "@hourly", Task: "report"})
	for _, f := range []*Firer{a, b} {
		require.NoError(t, f.Appear(t.Context()))
	}
	r.Exec(`update rebase.workers set started_at = now()`)
	for _, f := range []*Firer{a, b, a, b} {
		require.NoError(t, f.Tend(t.Context()))
	}
	version := func() int { return harness.Ask[int](r, `select version::int from rebase.schedules`) }
	before := version()
	for _, f := range []*Firer{a, b, b, a} {
		require.NoError(t, f.Tend(t.Context()))
	}
	require.Equal(t, before, version())
}

// A schedule that can't work is rejected with the name of its field; nothing is written.
func TestScheduleThatCannotWorkIsRefused(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for field, s := range map[string]rebase.Schedule{
		"id":           {Cron: "@daily", Task: "t"},
		"cron":         {ID: "never", Cron: "0 0 30 2 *", Task: "t"},
		"zone":         {ID: "mars", Cron: "@daily", Zone: "Mars/Olympus", Task: "t"},
		"window":       {ID: "wide", Cron: "@daily", Task: "t", Window: 25 * time.Hour},
		"task":         {ID: "nothing", Cron: "@daily"},
		"payload":      {ID: "odd", Cron: "@daily", Task: "t", Payload: make(chan int)},
		"max_attempts": {ID: "few", Cron: "@daily", Task: "t", MaxAttempts: -1},
		"lane":         {ID: "lane", Cron: "@daily", Task: "t", Lane: "a\x00"},
		"meta":         {ID: "meta", Cron: "@daily", Task: "t", Meta: map[string]string{"k": "\x00"}},
	} {
		err := r.Q.SetSchedule(t.Context(), s)
		var bad *rebase.ScheduleError
		require.ErrorAs(t, err, &bad, field)
		require.Equal(t, field, bad.Field, err)
		require.PanicsWithValue(t, err.Error(), func() { r.Worker(nil).Schedule(s) })
	}
	require.ErrorContains(t, r.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "l", Cron: "@daily", Zone: "Local", Task: "t"}), "zone")
	require.ErrorContains(t, r.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "n", Cron: "@daily", Window: -1, Task: "t"}), "window: -1ns")
	require.Zero(t, harness.Ask[int](r, `select count(*)::int from rebase.schedules`))
}

// Worker.Schedule panics on a second declaration, and once the worker has run.
func TestScheduleIsDeclaredOnceAndBeforeRun(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	w := r.Worker(nil)
	w.Schedule(minutely("a"))
	require.PanicsWithValue(t, `rebase: schedule "a" is declared already`, func() { w.Schedule(minutely("a")) })
	_, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.PanicsWithValue(t, `rebase: schedule "b": Run has begun; declare before it`, func() { w.Schedule(minutely("b")) })
}

// At 12:00 a daily 10:00 becomes 11:00: nothing today, tomorrow 11:00.
func TestEditedTimeOfDayCountsFromTomorrow(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	noon := instant(t, "2026-05-06T12:00:00Z")
	require.NoError(t, stepper.SetScheduleAt(t.Context(), r.Pool, rebase.Schedule{ID: "a", Cron: "0 10 * * *", Task: "t"}, noon))
	require.Equal(t, instant(t, "2026-05-07T10:00:00Z"), state(r, "a").NextRunAt)
	require.NoError(t, stepper.SetScheduleAt(t.Context(), r.Pool, rebase.Schedule{ID: "a", Cron: "0 11 * * *", Task: "t"}, noon))
	require.Equal(t, instant(t, "2026-05-07T11:00:00Z"), state(r, "a").NextRunAt)
}

// Saved again unchanged one second before the slot, or after it, the slot still fires. The same
// holds when only the job to be enqueued has changed.
func TestUnchangedDeclarationDoesNotMoveTheSlot(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := rebase.Schedule{ID: "a", Cron: "0 10 * * *", Task: "t"}
	slot := instant(t, "2026-05-06T10:00:00Z")
	for _, now := range []time.Time{slot.Add(-time.Hour), slot.Add(-time.Second), slot, slot.Add(time.Second)} {
		require.NoError(t, stepper.SetScheduleAt(t.Context(), r.Pool, s, now))
		require.Equal(t, slot, state(r, "a").NextRunAt, now)
	}
	require.Equal(t, 1, harness.Ask[int](r, `select version::int from rebase.schedules`), "nothing was written")
	s.Payload, s.Window = 1, time.Hour
	require.NoError(t, stepper.SetScheduleAt(t.Context(), r.Pool, s, slot.Add(time.Second)))
	require.Equal(t, slot.Add(stepper.ScheduleOffset(s)), state(r, "a").NextRunAt, "a new window moves the firing, not the slot")

	set(r, minutely("b"))
	r.Due("b", 0)
	set(r, minutely("b"))
	r.Fired()
	require.Equal(t, 1, r.Count(`task = 'report'`))
}

// Daily becomes weekdays on a Friday: Saturday and Sunday don't fire.
func TestDailyThatBecomesWeekdaysSkipsTheWeekend(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	friday := instant(t, "2026-05-08T12:00:00Z")
	require.NoError(t, stepper.SetScheduleAt(t.Context(), r.Pool, rebase.Schedule{ID: "a", Cron: "0 9 * * *", Task: "t"}, friday))
	require.Equal(t, instant(t, "2026-05-09T09:00:00Z"), state(r, "a").NextRunAt)
	require.NoError(t, stepper.SetScheduleAt(t.Context(), r.Pool, rebase.Schedule{ID: "a", Cron: "0 9 * * 1-5", Task: "t"}, friday))
	require.Equal(t, instant(t, "2026-05-11T09:00:00Z"), state(r, "a").NextRunAt)
}

// 1,000 hourly schedules in a window of 300 s: spread evenly, whatever their ids look
// like; the same after every restart; the slot is still :00.
func TestWindowSpreadsSchedulesEvenly(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	for _, format := range []string{"job-%04d", "%d", "tenant/%d/hourly"} {
		var tenths [10]int
		for i := range 1000 {
			s := rebase.Schedule{ID: fmt.Sprintf(format, i), Cron: "0 * * * *", Task: "t", Window: 300 * time.Second}
			offset := stepper.ScheduleOffset(s)
			require.GreaterOrEqual(t, offset, time.Duration(0))
			require.Less(t, offset, s.Window)
			tenths[offset*10/s.Window]++
		}
		for _, n := range tenths {
			require.Less(t, math.Abs(float64(n-100)), 50.0, "%s: %v", format, tenths)
		}
	}
	require.Equal(t, 88817*time.Millisecond, stepper.ScheduleOffset(rebase.Schedule{ID: "job-0001", Window: 300 * time.Second}), "a stable function of the id")

	s := rebase.Schedule{ID: "job-0001", Cron: "* * * * *", Task: "t", Window: 300 * time.Second}
	set(r, s)
	next := state(r, s.ID).NextRunAt
	require.Equal(t, stepper.ScheduleOffset(s)%time.Minute, next.Sub(next.Truncate(time.Minute)))
	r.Due(s.ID, 2)
	r.Fired()
	var job *rebase.Job
	for j, err := range r.Q.Jobs(t.Context(), rebase.Filter{}) {
		require.NoError(t, err)
		job = j
	}
	require.NotNil(t, job)
	require.Equal(t, job.Slot.Truncate(time.Minute), job.Slot, "the slot is nominal")
}

// Schedules lists by id over several pages, holds no connection between them, and ends when
// the caller does.
func TestSchedulesAreListedByIDAndPageByPage(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.Exec(`insert into rebase.schedules (id, task, cron, zone) select 's' || to_char(i, 'FM0000'), 't', '@daily', 'UTC' from generate_series(1, 450) i`)
	one := rebase.New(pgtestPool(t, r, 1), &rebase.Options{Logger: slog.New(r.Log)})
	n := 0
	for s, err := range one.Schedules(t.Context()) {
		require.NoError(t, err)
		n++
		require.Equal(t, fmt.Sprintf("s%04d", n), s.ID)
		if n%150 == 0 {
			require.NoError(t, one.PauseSchedule(t.Context(), s.ID), "the only connection is free")
		}
	}
	require.Equal(t, 450, n)
	for range one.Schedules(t.Context()) {
		n--
		break
	}
	require.Equal(t, 449, n)
}

// pgtestPool is another pool on the rig's database.
func pgtestPool(t *testing.T, r *harness.Rig, conns int32) *pgxpool.Pool {
	cfg, err := pgxpool.ParseConfig(pgtest.URL(t, r.Pool))
	require.NoError(t, err)
	cfg.MaxConns = conns
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return pool
}

func TestAWindowBeyondTheRangeOfADurationStopsNoOtherSchedule(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.schedules (id, task, cron, zone, spread, next_slot, next_run_at)
		select w, 't', '0 0 * * *', 'UTC', w::interval, date_trunc('day', now(), 'UTC'), date_trunc('day', now(), 'UTC')
		from unnest('{0, 1000 years, -1000 years}'::text[]) w`)
	for _, err := range r.Q.Schedules(t.Context()) {
		require.NoError(t, err)
	}
	require.Positive(t, r.Once("t", nil, harness.Succeed), "the valid schedule fires")
}
