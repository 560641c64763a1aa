package schedules_test

// These tests show how slots are treated that came due while no worker was running. The exact
// instants are those of the decision, which is a function of the row and the database's now();
// the table shows that the decision is carried out.

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// Ten hours down with one slot a minute.
func TestTenHoursOfMissedMinutes(t *testing.T) {
	t.Parallel()
	now := instant(t, "2026-05-06T20:00:30Z")
	from := instant(t, "2026-05-06T10:01:00Z")
	for name, c := range map[string]struct {
		catchUp      rebase.CatchUp
		fire, missed int
	}{
		"one":            {rebase.CatchUpOne, 1, 599},
		"skip":           {rebase.CatchUpSkip, 0, 600},
		"all(100)":       {rebase.CatchUpAll(100), 100, 500},
		"all(1)":         {rebase.CatchUpAll(1), 1, 599},
		"all(0) is one":  {rebase.CatchUpAll(0), 1, 599},
		"all(-1) is one": {rebase.CatchUpAll(-1), 1, 599},
		"all(10,000)":    {rebase.CatchUpAll(10_000), 600, 0},
		"all, no limit":  {rebase.CatchUpAll(math.MaxInt), 600, 0},
	} {
		s := minutely("a")
		s.CatchUp = c.catchUp
		fire, missed, next, err := SlotsAt(s, from, now)
		require.NoError(t, err)
		require.Len(t, fire, c.fire, name)
		require.Equal(t, c.missed, missed, name)
		require.Equal(t, instant(t, "2026-05-06T20:01:00Z"), next, name)
		for i, slot := range fire {
			require.Equal(t, now.Truncate(time.Minute).Add(-time.Duration(i)*time.Minute), slot, "%s: the latest ones", name)
		}
	}
}

// at the database. A minute may pass meanwhile, so what fired and what was missed are added up.
func TestMissedSlotsAreFiredOrCounted(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for id, c := range map[string]struct {
		catchUp rebase.CatchUp
		fire    int
	}{"one": {rebase.CatchUpOne, 1}, "skip": {rebase.CatchUpSkip, 0}, "all": {rebase.CatchUpAll(100), 100}} {
		s := minutely(id)
		s.CatchUp = c.catchUp
		set(r, s)
		r.Due(id, 599)
		first := state(r, id).NextRunAt
		r.Fired()
		after := state(r, id)
		total := int(after.NextRunAt.Sub(first) / time.Minute)
		require.Contains(t, []int{600, 601}, total)
		require.Equal(t, c.fire, r.Count(`idempotency_key like $1 || '@%'`, id))
		require.EqualValues(t, total-c.fire, after.Missed)
		if c.fire == 0 {
			require.True(t, after.LastSlot.IsZero(), "none has fired")
			continue
		}
		require.Equal(t, after.NextRunAt.Add(-time.Minute), after.LastSlot)
		require.Equal(t, c.fire, harness.Ask[int](r, `select count(distinct slot)::int from rebase.jobs where idempotency_key like $1 || '@%' and slot > $2`,
			id, after.LastSlot.Add(-time.Duration(c.fire)*time.Minute)), "the latest ones")
	}
	stats, err := r.Q.Stats(t.Context())
	require.NoError(t, err)
	require.EqualValues(t, harness.Ask[int64](r, `select sum(missed)::bigint from rebase.schedules`), stats.MissedSlots)
}

// A single slot that is a minute late at most is not missed, even with CatchUpSkip; a later one
// is.
func TestSkipSpeaksOfSlotsThatAreLate(t *testing.T) {
	t.Parallel()
	s := rebase.Schedule{ID: "a", Cron: "0 * * * *", Task: "t", CatchUp: rebase.CatchUpSkip}
	slot := instant(t, "2026-05-06T10:00:00Z")
	for late, want := range map[time.Duration]int{0: 1, time.Minute: 1, time.Minute + time.Microsecond: 0, 59 * time.Minute: 0} {
		fire, missed, next, err := SlotsAt(s, slot, slot.Add(late))
		require.NoError(t, err)
		require.Len(t, fire, want, late)
		require.Equal(t, 1-want, missed, late)
		require.Equal(t, slot.Add(time.Hour), next)
	}
}

// NoOverlap with CatchUpAll makes one job, since the jobs of one poll would overlap.
func TestWithoutOverlapOneMissedSlotFiresAtMost(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := minutely("a")
	s.NoOverlap, s.CatchUp = true, rebase.CatchUpAll(10)
	set(r, s)
	r.Due("a", 5)
	r.Fired()
	require.Equal(t, 1, r.Count(`true`))
	require.GreaterOrEqual(t, state(r, "a").Missed, int64(5))
}

// The slots to catch up are those of the zone: a repeated hour counts once for a fixed time,
// and a skipped one fires after the gap.
func TestCatchUpFollowsTheZonesClock(t *testing.T) {
	t.Parallel()
	s := rebase.Schedule{ID: "a", Cron: "30 1 * * *", Zone: "America/New_York", Task: "t", CatchUp: rebase.CatchUpAll(10)}
	fire, missed, next, err := SlotsAt(s, instant(t, "2026-11-01T05:30:00Z"), instant(t, "2026-11-02T06:00:00Z"))
	require.NoError(t, err)
	require.Equal(t, []time.Time{instant(t, "2026-11-01T05:30:00Z")}, fire)
	require.Zero(t, missed)
	require.Equal(t, instant(t, "2026-11-02T06:30:00Z"), next)

	s.Cron = "30 2 * * *"
	fire, _, next, err = SlotsAt(s, instant(t, "2026-03-08T07:00:00Z"), instant(t, "2026-03-09T06:29:59Z"))
	require.NoError(t, err)
	require.Equal(t, []time.Time{instant(t, "2026-03-08T07:00:00Z")}, fire)
	require.Equal(t, instant(t, "2026-03-09T06:30:00Z"), next)
}

// With a window it is slot and offset that must have passed.
func TestOffsetDelaysTheFiringOfASlot(t *testing.T) {
	t.Parallel()
	s := rebase.Schedule{ID: "job-0001", Cron: "0 * * * *", Task: "t", Window: 300 * time.Second}
	slot := instant(t, "2026-05-06T10:00:00Z")
	at := slot.Add(stepper.ScheduleOffset(s))
	fire, missed, next, err := SlotsAt(s, slot, at.Add(-time.Millisecond))
	require.NoError(t, err)
	require.Empty(t, fire)
	require.Zero(t, missed)
	require.Equal(t, slot, next)
	fire, _, next, err = SlotsAt(s, slot, at)
	require.NoError(t, err)
	require.Equal(t, []time.Time{slot}, fire)
	require.Equal(t, slot.Add(time.Hour), next)
}

// Paused over slots, then resumed: nothing is fired back, nothing counts as missed, and
// the next slot fires.
func TestSlotsOfAPauseAreNotMadeUpFor(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := minutely("a")
	s.CatchUp = rebase.CatchUpAll(100)
	set(r, s)
	require.NoError(t, r.Q.PauseSchedule(t.Context(), "a"))
	r.Due("a", 3)
	require.True(t, state(r, "a").Paused)
	require.True(t, state(r, "a").NextRunAt.IsZero())
	r.Fired()
	set(r, s)
	r.Fired()
	require.True(t, state(r, "a").Paused, "a declaration doesn't resume it")
	before := harness.Ask[time.Time](r, `select now()`)
	require.NoError(t, r.Q.ResumeSchedule(t.Context(), "a"))
	require.True(t, harness.Ask[bool](r, `select next_run_at > $1 from rebase.schedules`, before), "from the next slot on")
	require.NoError(t, r.Q.ResumeSchedule(t.Context(), "a"), "not paused: nothing to do")
	require.Zero(t, r.Count(`true`))
	require.Zero(t, state(r, "a").Missed)
	r.Due("a", 0)
	require.NoError(t, r.Q.ResumeSchedule(t.Context(), "a"), "a schedule that is not paused keeps its due slot")
	r.Fired()
	require.Equal(t, 1, r.Count(`true`))
}

// A next_run_at that is moved by SQL alone is taken literally. If it is moved back, the slots
// from there on were missed. If it is moved to an instant that is not a slot, the latest slot
// fires, if it has not yet.
func TestNextRunAtMayBeMovedByHand(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	set(r, minutely("back"))
	r.Exec(`update rebase.schedules set next_run_at = date_trunc('minute', now()) - interval '9 minutes' where id = 'back'`)
	set(r, rebase.Schedule{ID: "now", Cron: "0 0 1 1 *", Task: "report", CatchUp: rebase.CatchUpSkip})
	r.Exec(`update rebase.schedules set next_run_at = now() where id = 'now'`)
	r.Fired()
	require.Equal(t, 1, r.Count(`idempotency_key like 'back@%'`))
	require.GreaterOrEqual(t, state(r, "back").Missed, int64(9))
	year := harness.Ask[time.Time](r, `select date_trunc('year', now(), 'UTC')`).UTC()
	require.Equal(t, 1, r.Count(`idempotency_key = $1`, "now@"+year.Format(time.RFC3339)))
	require.Equal(t, year.AddDate(1, 0, 0), state(r, "now").NextRunAt)
	r.Exec(`update rebase.schedules set next_run_at = now() where id = 'now'`)
	r.Fired()
	require.Equal(t, 1, r.Count(`idempotency_key like 'now@%'`), "that slot has fired")
}

func TestEachNegativeCatchUpIsCatchUpSkip(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	set(r, rebase.Schedule{ID: "a", Cron: "@daily", Task: "t", CatchUp: -2})
	require.Equal(t, rebase.CatchUpSkip, state(r, "a").CatchUp)
}
