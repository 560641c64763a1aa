package schedules_test

// One schedule that is in trouble holds up no other, reports its error, and continues when the
// trouble is over. No change by another session between a poll and the firing loses a slot.

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A zone that this host doesn't know: that schedule shows its error, fires never, and not
// in UTC; the rest run. A host that knows it, or a new declaration, brings it back.
func TestUnknownZoneStopsOneScheduleAlone(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	for _, id := range []string{"good", "mars"} {
		set(r, minutely(id))
		r.Due(id, 0)
	}
	r.Exec(`update rebase.schedules set zone = 'Mars/Olympus' where id = 'mars'`)
	for range 3 {
		r.Fired()
	}
	require.Equal(t, []string{"good"}, firedIDs(t, r))
	s := state(r, "mars")
	require.Contains(t, s.Error, "Mars/Olympus")
	require.True(t, s.NextRunAt.IsZero())
	require.Len(t, r.Log.Matching("ERROR", "can't be fired", "mars"), 1, "logged once")
	require.Empty(t, state(r, "good").Error)

	r.Exec(`update rebase.schedules set zone = 'Europe/Paris' where id = 'mars'`) // as if this host knew it
	r.Fired()
	require.Empty(t, state(r, "mars").Error)
	require.Equal(t, []string{"good", "mars"}, firedIDs(t, r), "the slot is late, not lost")

	r.Exec(`update rebase.schedules set error = 'e', zone = 'Mars/Olympus' where id = 'mars'`)
	set(r, minutely("mars"))
	require.Empty(t, state(r, "mars").Error)
	require.False(t, state(r, "mars").NextRunAt.IsZero())
}

// A row that can't be read as a declaration (edited by SQL) is also marked.
func TestRowThatCannotBeReadIsMarked(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for _, id := range []string{"a-cron", "a-meta", "good"} {
		set(r, minutely(id))
		r.Due(id, 0)
	}
	r.Exec(`update rebase.schedules set cron = '61 * * * *' where id = 'a-cron'`)
	r.Exec(`update rebase.schedules set meta = '{"n": 1}' where id = 'a-meta'`)
	r.Fired()
	require.Equal(t, []string{"good"}, firedIDs(t, r))
	require.Contains(t, state(r, "a-cron").Error, "cron")
	require.Contains(t, state(r, "a-meta").Error, "meta")
}

// A row that another session has locked is skipped, and fires when it is released.
func TestLockedScheduleHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	declared := []rebase.Schedule{minutely("free"), minutely("held")}
	require.NoError(t, firer(r, declared...).Tend(t.Context()))
	r.Due("free", 0)
	r.Due("held", 0)
	tx, err := r.Pool.Begin(t.Context())
	require.NoError(t, err)
	_, err = tx.Exec(t.Context(), `select from rebase.schedules where id = 'held' for update`)
	require.NoError(t, err)
	f := firer(r, declared...)
	wait, err := f.Duty(t.Context(), time.Now())
	require.NoError(t, err)
	require.LessOrEqual(t, wait, 2*time.Second, "it is polled again soon")
	require.Equal(t, []string{"free"}, firedIDs(t, r))
	require.NoError(t, tx.Rollback(t.Context()))
	duty(r, f)
	require.Equal(t, []string{"free", "held"}, firedIDs(t, r))
}

// A schedule whose job the database refuses doesn't hold up the others of its poll.
func TestRefusedJobHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for _, id := range []string{"a", "b", "c"} {
		set(r, minutely(id))
		r.Due(id, 0)
	}
	r.Exec(`create function refuse() returns trigger language plpgsql as $$ begin
		if new.idempotency_key like 'b@%' then raise 'not b'; end if; return new; end $$`)
	r.Exec(`create trigger refuse before insert on rebase.jobs for each row execute function refuse()`)
	_, err := firer(r).Duty(t.Context(), time.Now())
	require.ErrorContains(t, err, `schedule "b"`)
	require.ErrorContains(t, err, "not b")
	require.Equal(t, []string{"a", "c"}, firedIDs(t, r))
	run := firer(r)
	run.AsRun()
	for range 3 {
		wait, err := run.Duty(t.Context(), time.Now())
		require.NoError(t, err)
		require.LessOrEqual(t, wait, 2*time.Second, "it is tried again soon")
	}
	require.Len(t, r.Log.Matching("ERROR", `schedule "b"`), 1, "and logged once a minute")
	r.Exec(`drop trigger refuse on rebase.jobs`)
	r.Fired()
	require.Equal(t, []string{"a", "b", "c"}, firedIDs(t, r))
}

// After an error the next poll is soon, not at the next period.
func TestFailedLookIsRepeatedSoon(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	f := firer(r)
	duty(r, f)
	r.Exec(`alter table rebase.schedules rename to gone`)
	wait, err := f.Duty(t.Context(), time.Now())
	require.Error(t, err)
	require.LessOrEqual(t, wait, 2*time.Second)
	r.Exec(`alter table rebase.gone rename to schedules`)
	before := time.Now()
	require.NoError(t, f.Do(t.Context(), before))
	require.WithinRange(t, f.At(), before.Add(time.Minute), time.Now().Add(time.Minute))
}

// A change that is notified during a poll causes another poll.
func TestChangeDuringALookIsNotForgotten(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	f := firer(r)
	f.Changed()
	duty(r, f)
	require.False(t, f.Due(time.Now()), "the poll has seen a change that preceded it")
	f.Listening = func() bool { // the firer calls it after its query
		f.Changed()
		return true
	}
	duty(r, f)
	require.True(t, f.Due(time.Now()))
}

// Notifications can come in any number, from every session that can connect: they cause a poll
// soon after the last one, and no more than ten a second.
func TestAFloodOfScheduleNotificationsMakesFewLooks(t *testing.T) {
	t.Parallel()
	f := firer(newRig(t))
	now := time.Now()
	for range 1000 {
		require.Equal(t, 100*time.Millisecond, f.HeardAfter(now))
	}
	require.Less(t, f.HeardAfter(now.Add(-time.Hour)), time.Second, "after a pause immediately")
}

// An edit between a poll and its firing: the firing does nothing, and nothing of the old
// schedule is made. The same for a pause and for a delete.
func TestFiringComputedFromAnOlderRowDoesNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for name, change := range map[string]func() error{
		"edit": func() error {
			return r.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "a", Cron: "* * * * *", Task: "other"})
		},
		"pause":  func() error { return r.Q.PauseSchedule(t.Context(), "a") },
		"delete": func() error { return r.Q.DeleteSchedule(t.Context(), "a") },
	} {
		r.Exec(`truncate rebase.jobs, rebase.schedules, rebase.schedule_slots`)
		set(r, minutely("a"))
		r.Due("a", 0)
		f := firer(r)
		due, err := f.Query(t.Context())
		require.NoError(t, err)
		require.Equal(t, 1, due)
		require.NoError(t, change())
		all, err := f.Fire(t.Context())
		require.NoError(t, err)
		require.False(t, all, name)
		require.Zero(t, r.Count(`true`), name)
		duty(r, f)
		require.Equal(t, map[string]int{"edit": 1}[name], r.Count(`task = 'other'`), name)
		require.Zero(t, r.Count(`task = 'report'`), name)
	}
}

// Declaring and firing work in every mode in which pgx can send a statement.
func TestSchedulesWorkInEveryExecMode(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec,
		pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()
			r := newRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = mode }))
			s := rebase.Schedule{ID: "b", Cron: "@daily", Zone: "Europe/Paris", Task: "report", Meta: map[string]string{"k": "v"}, Window: 24 * time.Hour,
				CatchUp: rebase.CatchUpAll(3), NoOverlap: true, Payload: 1}
			w := r.Worker(nil)
			w.Schedule(minutely("a"))
			_, err := w.RunOnce(t.Context())
			require.NoError(t, err)
			set(r, s)
			require.NoError(t, r.Q.PauseSchedule(t.Context(), "b"))
			require.NoError(t, r.Q.ResumeSchedule(t.Context(), "b"))
			require.NoError(t, r.Q.FireSchedule(t.Context(), "b"))
			s.Payload = state(r, "b").Payload
			require.Equal(t, s, state(r, "b").Schedule)
			r.Exec(`update rebase.schedules set next_slot = next_slot - interval '9 days', next_run_at = next_run_at - interval '9 days'`)
			duty(r, firer(r, minutely("a")))
			require.Equal(t, []string{"a", "b"}, firedIDs(t, r))
		})
	}
}
