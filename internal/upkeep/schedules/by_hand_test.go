package schedules_test

// Each job of a schedule has a usable slot.

import (
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/upkeep/schedules"
	"github.com/rebasejobs/rebase/rebasetest"
)

// The slot must not be the latest real one, or each deploy would bill the last month again.
func TestAJobOfAStartOrOfFireScheduleHasTheTimeOfItsFiring(t *testing.T) {
	t.Parallel()
	for _, onStart := range []bool{false, true} {
		r := newRig(t)
		s := rebase.Schedule{ID: "s", Cron: "0 0 29 2 *", Zone: "Asia/Tokyo", Task: "t", RunOnStart: onStart}
		duty(r, firer(r, s))
		if !onStart {
			require.NoError(t, r.Q.FireSchedule(t.Context(), "s"))
		}
		j := onlyJob(r)
		require.WithinDuration(t, j.CreatedAt, j.Slot, 0)
		require.Equal(t, "Asia/Tokyo", j.Slot.Location().String())
		require.Empty(t, j.IdempotencyKey)
		require.Zero(t, state(r, "s").LastSlot)
	}
}

func fireAt(r *harness.Rig, slot time.Time) bool {
	r.T.Helper()
	fired, err := r.Q.FireScheduleAt(r.T.Context(), "s", slot)
	require.NoError(r.T, err)
	return fired
}

func TestAMissedSlotFiresOnce(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	set(r, rebase.Schedule{ID: "s", Cron: "0 9 * * *", Zone: "Asia/Tokyo", Task: "t", Lane: "north", Payload: 7,
		MaxAttempts: 2, Meta: map[string]string{"k": "v"}})
	require.NoError(t, r.Q.PauseSchedule(t.Context(), "s"))
	monday, tuesday := instant(t, "2020-03-02T00:00:00Z"), instant(t, "2020-03-03T00:00:00Z")
	require.True(t, fireAt(r, tuesday))
	j := onlyJob(r)
	require.Equal(t, "2020-03-03 09:00:00 +0900 JST", j.Slot.String())
	require.Equal(t, "s@2020-03-03T00:00:00Z", j.IdempotencyKey)
	require.Equal(t, "north", j.Lane)
	require.JSONEq(t, "7", string(j.Payload))
	require.Equal(t, 2, j.MaxAttempts)
	require.Equal(t, map[string]string{"k": "v"}, j.Meta)
	require.True(t, fireAt(r, monday))
	require.Equal(t, tuesday, state(r, "s").LastSlot)

	r.Exec(`delete from rebase.schedule_slots`)
	require.False(t, fireAt(r, monday), "its job has not ended")
	r.Exec(`delete from rebase.jobs`)
	require.False(t, fireAt(r, monday), "it has fired recently")
	require.False(t, fireAt(r, tuesday), "it is the last slot")
	require.Zero(t, r.Jobs())
}

func TestAWorkerAndAnOperatorDoNotRepeatEachOthersSlots(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	set(r, rebase.Schedule{ID: "s", Every: time.Hour, Task: "t", CatchUp: rebase.CatchUpAll(10)})
	shift(r, 3*time.Hour)
	first := state(r, "s").NextRunAt
	require.True(t, fireAt(r, first.Add(time.Hour)))
	r.Ended(onlyJob(r).ID, rebase.StatusSucceeded)
	r.Fired()
	require.Equal(t, 3, r.Jobs())
	r.Exec(`delete from rebase.jobs`)
	require.False(t, fireAt(r, first))
}

func TestAMissedSlotWakesAWorkerElsewhere(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	set(r, rebase.Schedule{ID: "s", Cron: "0 0 29 2 *", Task: "t"})
	w := r.Worker(&rebase.WorkerOptions{PollInterval: harness.NoPolls})
	w.Register("t", harness.Succeed, nil)
	r.Start(w)
	r.WaitForSleep(w)
	r.SkipHeartbeats()
	require.True(t, fireAt(harness.NewRigOn(t, r.Pool), instant(t, "2020-02-29T00:00:00Z")))
	r.Ends(onlyJob(r).ID, rebase.StatusSucceeded)
}

func TestOnlyAFailureOfTheLastSlotIsThatOfItsSchedule(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	set(r, rebase.Schedule{ID: "s", Cron: "0 0 29 2 *", Task: "t"})
	pool, _ := bridge.Queue(r.Q)
	failures := func() map[string]schedules.Failure {
		failed := map[string]schedules.Failure{}
		require.NoError(t, pool.Read(t.Context(), schedules.ReadFailed(failed)))
		return failed
	}
	fireAt(r, instant(t, "2016-02-29T00:00:00Z"))
	id := onlyJob(r).ID
	require.Empty(t, failures(), "its job has not run yet")
	r.Ended(id, rebase.StatusFailed)
	require.Equal(t, map[string]schedules.Failure{"s": {Job: id, Dead: true}}, failures())

	fireAt(r, instant(t, "2020-02-29T00:00:00Z"))
	r.Once("t", nil, harness.Succeed)
	require.Empty(t, failures(), "a later slot has succeeded")
}

func TestOnlyAPastSlotCanBeFired(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	_, err := r.Q.FireScheduleAt(t.Context(), "s", time.Now())
	require.ErrorIs(t, err, rebase.ErrNotFound)
	set(r, rebase.Schedule{ID: "s", Cron: "@daily", Task: "t"})
	for reason, at := range map[string]time.Time{
		"the nearest ones are 2020-03-02T00:00:00Z and 2020-03-03T00:00:00Z": instant(t, "2020-03-02T00:00:00.5Z"),
		"is in the future":  state(r, "s").NextRunAt,
		"is not after 1970": {},
	} {
		_, err := r.Q.FireScheduleAt(t.Context(), "s", at)
		requireRefused(t, err, "slot", reason)
	}
	require.Zero(t, r.Jobs())
}

func requireRefused(t *testing.T, err error, field, reason string) {
	t.Helper()
	e, ok := errors.AsType[*rebase.ScheduleError](err)
	require.True(t, ok, "got %v", err)
	require.Equal(t, field, e.Field)
	require.Contains(t, e.Reason, reason)
}

func TestATestMovesItsClockToAPostponedJobThatWasFiredByHand(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	set(r, rebase.Schedule{ID: "s", Cron: "0 0 29 2 *", Task: "t"})
	require.NoError(t, r.Q.FireSchedule(t.Context(), "s"))
	r.Exec(`update rebase.jobs set run_at = now() + interval '1 hour'`)
	w := r.Worker(nil)
	w.Register("t", harness.Succeed, nil)
	j := rebasetest.Finish(t, r.Begin(pgx.TxOptions{}), w, rebase.Task[any]("t"), onlyJob(r).ID)
	require.Equal(t, rebase.StatusSucceeded, j.Status)
}
