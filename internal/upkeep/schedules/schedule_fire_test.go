package schedules_test

// Firing: a slot makes one job, with any number of instances and whatever becomes of the job,
// and never before it is due by the database's clock.

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// onlyJob is the one job that there is.
func onlyJob(r *harness.Rig) *rebase.Job {
	r.T.Helper()
	require.Equal(r.T, 1, r.Count(`true`), "jobs")
	return r.Job(harness.Ask[int64](r, `select id from rebase.jobs`))
}

// The job of a slot: its key is <id>@<slot>, its Slot is in the schedule's zone, the rest is as
// declared; the schedule moves to the next slot.
func TestSlotBecomesAJobWithItsKeyAndSlot(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	set(r, rebase.Schedule{ID: "a@b", Cron: "* * * * *", Zone: "America/New_York", Task: "report", Lane: "north", Payload: map[string]int{"n": 7},
		MaxAttempts: 5, Meta: map[string]string{"k": "v"}})
	r.Due("a@b", 0)
	slot := harness.Ask[time.Time](r, `select next_slot from rebase.schedules`).UTC()
	var handed time.Time
	n := r.Once("report", nil, func(_ context.Context, j *rebase.Job) error {
		handed = j.Slot
		return nil
	})
	require.Equal(t, 1, n)
	j := onlyJob(r)
	require.Equal(t, "a@b@"+slot.Format(time.RFC3339), j.IdempotencyKey)
	require.True(t, j.Slot.Equal(slot))
	require.Equal(t, "America/New_York", j.Slot.Location().String())
	require.Equal(t, j.Slot, handed)
	require.Equal(t, "north", j.Lane)
	require.JSONEq(t, `{"n":7}`, string(j.Payload))
	require.Equal(t, 5, j.MaxAttempts)
	require.Equal(t, map[string]string{"k": "v"}, j.Meta)
	s := state(r, "a@b")
	require.Equal(t, slot, s.LastSlot)
	require.Equal(t, slot.Add(time.Minute), s.NextRunAt)
	require.Zero(t, s.Missed)
}

// No job exists while the database's now() < slot (here: slot and offset), and it exists
// soon after. The worker has no tasks: it fires all the same.
func TestNoJobExistsBeforeItsTime(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.Start(r.Worker(nil))
	r.Exec(`create table wanted (id text, at timestamptz)`)
	for i := range 20 {
		id := fmt.Sprintf("s%02d", i)
		set(r, rebase.Schedule{ID: id, Cron: "0 0 * * *", Task: "report"})
		r.Exec(`with s as (
				update rebase.schedules set next_slot = date_trunc('day', now(), 'UTC'), next_run_at = now() + $2 * interval '37 milliseconds',
					run_offset = now() + $2 * interval '37 milliseconds' - date_trunc('day', now(), 'UTC') where id = $1 returning id, next_run_at)
			insert into wanted select * from s`, id, 4+i)
	}
	set(r, rebase.Schedule{ID: "last", Cron: "0 0 1 1 *", Task: "report"}) // notifies the worker
	r.Until(func() bool { return r.Count(`true`) == 20 }, "all have fired")
	require.Equal(t, 20, r.Count(`exists (select from wanted w where w.id || '@' = left(idempotency_key, 4) and created_at >= w.at)`))
	require.Zero(t, harness.Ask[int64](r, `select sum(missed)::bigint from rebase.schedules`))
}

// 20 instances that all see one slot due make one job, and the losers log nothing.
func TestOneSlotSeenByTwentyInstancesIsOneJob(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	set(r, minutely("a"))
	r.Due("a", 0)
	firers := make([]*Firer, 20)
	for i := range firers {
		firers[i] = firer(r)
		due, err := firers[i].Query(t.Context())
		require.NoError(t, err)
		require.Equal(t, 1, due)
	}
	var wg sync.WaitGroup
	errs := make([]error, len(firers))
	for i, f := range firers {
		wg.Go(func() { _, errs[i] = f.Fire(t.Context()) })
	}
	wg.Wait()
	for _, err := range errs {
		require.NoError(t, err)
	}
	onlyJob(r)
	require.Empty(t, r.Log.Matching("schedule"))
	require.Empty(t, r.Log.Matching("ERROR"))
}

// The job and the advance are one statement: when either fails there is neither, and the
// slot fires later.
func TestJobAndAdvanceAreBothOrNeither(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.Exec(`create function refuse() returns trigger language plpgsql as $$ begin raise 'no'; end $$`)
	for _, table := range []string{"rebase.jobs", "rebase.schedule_slots"} {
		r.Exec(`truncate rebase.jobs, rebase.schedules, rebase.schedule_slots`)
		set(r, minutely("a"))
		r.Due("a", 0)
		before := state(r, "a")
		r.Exec(`create trigger refuse after insert on ` + table + ` for each row execute function refuse()`)
		_, err := r.Worker(nil).RunOnce(t.Context())
		require.ErrorContains(t, err, "no")
		require.Zero(t, r.Count(`true`))
		require.Equal(t, before, state(r, "a"))
		r.Exec(`drop trigger refuse on ` + table)
		r.Fired()
		require.Equal(t, before.NextRunAt, onlyJob(r).Slot.UTC())
	}
}

// A slot that fired never fires again, even when its job was deleted, its schedule was deleted
// and set again, or the row was moved back.
func TestSlotThatFiredNeverFiresAgain(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	set(r, minutely("a"))
	r.Due("a", 2)
	r.Fired()
	fired := onlyJob(r).Slot
	r.Exec(`delete from rebase.jobs`)
	moveBack := func() {
		r.Exec(`update rebase.schedules set next_slot = $1, next_run_at = $1, catch_up = 10000`, fired)
		r.Fired()
		require.Zero(t, r.Count(`slot = $1`, fired))
		r.Exec(`delete from rebase.jobs`)
	}
	moveBack()
	require.NoError(t, r.Q.DeleteSchedule(t.Context(), "a"))
	set(r, minutely("a"))
	moveBack()
}

// An instance fires what its own code declares and what was set at run time. A schedule that
// only another instance's code declares waits for that instance, however often it restarts.
func TestInstanceFiresOnlyItsOwnDeclarations(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	require.NoError(t, firer(r, minutely("a"), rebase.Schedule{ID: "hourly", Cron: "@hourly", Task: "report"}).Tend(t.Context()))
	set(r, minutely("run-time"))
	r.Due("a", 0)
	r.Due("run-time", 0)
	b := firer(r, minutely("b"))
	duty(r, b)
	duty(r, b)
	require.Equal(t, []string{"run-time"}, firedIDs(t, r))
	hourly := state(r, "hourly").NextRunAt
	for range 3 { // restarts more often than the period
		duty(r, firer(r, minutely("a"), rebase.Schedule{ID: "hourly", Cron: "@hourly", Task: "report"}))
		require.Equal(t, hourly, state(r, "hourly").NextRunAt)
	}
	require.Equal(t, []string{"a", "run-time"}, firedIDs(t, r))
	r.Exec(`update rebase.schedules set next_slot = next_slot - interval '1 hour', next_run_at = next_run_at - interval '1 hour' where id = 'hourly'`)
	duty(r, firer(r, minutely("a"), rebase.Schedule{ID: "hourly", Cron: "@hourly", Task: "report"}))
	require.Equal(t, []string{"a", "hourly", "run-time"}, firedIDs(t, r))
}

// firedIDs are the schedules that have made jobs.
func firedIDs(t *testing.T, r *harness.Rig) []string {
	rows, err := r.Pool.Query(t.Context(), `select distinct split_part(idempotency_key, '@', 1) from rebase.jobs where idempotency_key is not null order by 1`)
	require.NoError(t, err)
	ids, err := pgx.CollectRows(rows, pgx.RowTo[string])
	require.NoError(t, err)
	return ids
}

// Two schedules at the same instant, of one task, both fire.
func TestTwoSchedulesAtOneInstantBothFire(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	set(r, minutely("a"))
	set(r, minutely("b"))
	r.Due("a", 0)
	r.Due("b", 0)
	r.Fired()
	require.Equal(t, []string{"a", "b"}, firedIDs(t, r))
}

// Runs may overlap by default. With NoOverlap a slot is skipped, and counted as missed,
// while the job of an earlier one has not ended; the next after its end fires.
func TestRunsOverlapUnlessToldOtherwise(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	set(r, rebase.Schedule{ID: "yes", Cron: "@daily", Task: "report"})
	set(r, rebase.Schedule{ID: "no", Cron: "@daily", Task: "report", NoOverlap: true})
	jobs := func(id string) int { return r.Count(`idempotency_key like $1 || '@%'`, id) }
	for day, want := range []int{1, 1, 2} {
		if day == 2 {
			require.NoError(t, r.Q.Cancel(t.Context(), harness.Ask[int64](r, `select id from rebase.jobs where idempotency_key like 'no@%'`), ""))
		}
		slotOf(r, "yes", 3-day)
		slotOf(r, "no", 3-day)
		last := state(r, "no").LastSlot
		r.Fired()
		require.Equal(t, day+1, jobs("yes"))
		require.Equal(t, want, jobs("no"))
		require.Equal(t, day == 1, last.Equal(state(r, "no").LastSlot), "last_slot is one that fired")
	}
	require.EqualValues(t, 1, state(r, "no").Missed)
	require.Zero(t, state(r, "yes").Missed)
	require.Equal(t, 1, r.Count(`id = (select last_job from rebase.schedules where id = 'no') and finished_at is null`))
}

// The session's time zone has no effect, nor has the host's clock, a day off either way.
//
// A rare limit of guarantee 8: if the server's clock is set back, leases last longer. Workers shorten those that would
// end later than two visibility timeouts from now. If the clock is set forward by more than a lease, jobs can run twice.
func TestOnlyTheDatabasesClockDecides(t *testing.T) {
	t.Parallel()
	pool := pgtest.NewWith(t, func(c *pgxpool.Config) { c.ConnConfig.RuntimeParams["timezone"] = "Asia/Shanghai" })
	r := newRigOn(t, pool)
	for id, off := range map[string]time.Duration{"behind": -24 * time.Hour, "right": 0, "ahead": 24 * time.Hour} {
		set(r, rebase.Schedule{ID: id, Cron: "0 0 1 1 *", Task: "later"})
		f := firer(r)
		wait, err := f.Duty(t.Context(), time.Now().Add(off))
		require.NoError(t, err)
		require.Zero(t, r.Count(`task = 'later'`))
		require.Positive(t, wait)
		require.LessOrEqual(t, wait, time.Minute)
		set(r, minutely(id))
		r.Due(id, 0)
		slot := state(r, id).NextRunAt
		_, err = f.Duty(t.Context(), time.Now().Add(off))
		require.NoError(t, err)
		require.Equal(t, 1, r.Count(`idempotency_key = $1`, id+"@"+slot.UTC().Format(time.RFC3339)))
	}
}

// The database's clock was two hours ahead while slots fired, and is corrected: what has
// fired does not fire again, though its jobs are gone; and what has not fires at its time, not
// two hours late. A clock that is set back leaves the same rows.
func TestClockThatWasSetBackRepeatsNoSlotAndIsNotSilent(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	set(r, rebase.Schedule{ID: "a", Cron: "0 * * * *", Task: "report"})
	r.Exec(`insert into rebase.schedule_slots select 'a', date_trunc('hour', now(), 'UTC') + n * interval '1 hour', now() + interval '2 hours' from generate_series(1, 2) n`)
	r.Exec(`update rebase.schedules set last_slot = date_trunc('hour', now(), 'UTC') + interval '2 hours', ahead = '40 minutes',
		next_slot = date_trunc('hour', now(), 'UTC') + interval '3 hours', next_run_at = date_trunc('hour', now(), 'UTC') + interval '3 hours'`)
	duty(r, firer(r))
	hour := harness.Ask[time.Time](r, `select date_trunc('hour', now(), 'UTC')`).UTC()
	require.Equal(t, hour.Add(time.Hour), state(r, "a").NextRunAt, "anchored to the clock again")
	require.Equal(t, hour.Add(2*time.Hour), state(r, "a").LastSlot, "which only grows")
	for range 2 {
		shift(r, time.Hour)
		duty(r, firer(r))
		require.Zero(t, r.Count(`true`), "it fired when the clock was ahead")
		require.Equal(t, hour.Add(time.Hour), state(r, "a").NextRunAt)
	}
	shift(r, time.Hour)
	duty(r, firer(r))
	require.True(t, onlyJob(r).Slot.Equal(hour))
}

// A step of the clock of less than ten minutes, or less than a period, anchors nothing.
func TestScheduleThatIsNotFarAwayIsLeftAlone(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	set(r, rebase.Schedule{ID: "a", Cron: "0 0 1 1 *", Task: "report"})
	set(r, minutely("b"))
	r.Exec(`update rebase.schedules set next_run_at = next_run_at + interval '8 minutes' where id = 'b'`)
	before := harness.Ask[string](r, `select string_agg(s::text, ';' order by id) from rebase.schedules s`)
	duty(r, firer(r))
	require.Equal(t, before, harness.Ask[string](r, `select string_agg(s::text, ';' order by id) from rebase.schedules s`))
}

func TestNoOverlapThatIsSwitchedOnDuringARunSkipsTheNextSlot(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	s := rebase.Schedule{ID: "s", Cron: "@daily", Task: "report"}
	set(r, s)
	slotOf(r, "s", 3)
	r.Fired()
	id := harness.Ask[int64](r, `select id from rebase.jobs`)
	r.Claimed(id)

	s.NoOverlap = true
	set(r, s)
	slotOf(r, "s", 2)
	r.Fired()
	require.Equal(t, 1, r.Jobs())
	require.EqualValues(t, 1, state(r, "s").Missed)
	require.Equal(t, id, harness.Ask[int64](r, `select last_job from rebase.schedules`), "the verdict reads this column")

	r.Ended(id, rebase.StatusSucceeded)
	slotOf(r, "s", 1)
	r.Fired()
	require.Equal(t, 2, r.Jobs())
}

func TestLineEndingsAroundAnExpressionAndAZoneAreNotStored(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for pasted, stored := range map[string]string{
		"0 6 * * *\n": "0 6 * * *", "\r\n 0 6 * * * \r\n": "0 6 * * *", "@daily\u00a0": "@daily", " 0 6 * * *\t": " 0 6 * * *\t",
	} {
		set(r, rebase.Schedule{ID: "s", Cron: pasted, Zone: " Europe/Paris\r\n", Task: "report"})
		require.Equal(t, stored, state(r, "s").Cron)
		require.Equal(t, "Europe/Paris", state(r, "s").Zone)
	}
	for _, s := range []rebase.Schedule{{Cron: "\n"}, {Cron: "0 6\n* * *"}, {Cron: "@daily", Zone: "\n"}} {
		s.ID = "s"
		s.Task = "report"
		require.ErrorAs(t, r.Q.SetSchedule(t.Context(), s), new(*rebase.ScheduleError), "%q %q", s.Cron, s.Zone)
	}
}
