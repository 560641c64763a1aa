package planner_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/worker/claimer/planner"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// ranked puts the worker into a crew of three, at the start of the first worker's shift.
func (f *fixture) ranked(rank int) *fixture {
	f.Placed(planner.Crew{Size: 3, Rank: rank, Server: time.Unix(0, 0).Add(3000 * planner.Shift), Local: f.now})
	return f
}

// beat makes a sleeping worker beat, by the wake-ups of another service.
func (f *fixture) beat() *fixture {
	for range 24 {
		f.Notified("not served", f.now)
	}
	require.True(f.t, next[planner.Unlock](f).Stay)
	return f
}

// skimIntervals returns the waits before the next n skims, which are for all tasks and find nothing.
func (f *fixture) skimIntervals(n int) (all []time.Duration) {
	f.t.Helper()
	for i := range n {
		all = append(all, f.waits())
		f.pass(all[i])
		require.Equal(f.t, []string{"a", "b"}, f.skims().Tasks)
	}
	return all
}

func TestAWakeUpCostsOneSkimOfItsTaskInTheWorkersShift(t *testing.T) {
	t.Parallel()
	for rank := range 3 {
		f := newFixture(t).doze().ranked(rank)
		f.Notified("b", f.now)
		if rank > 0 {
			require.Equal(t, time.Duration(rank+1)*planner.Shift-2*planner.Beat, f.waits())
			f.pass(f.waits())
		}
		s := next[*planner.Skim](f)
		require.Equal(t, []string{"b"}, s.Tasks)
		require.Equal(t, []string{"b"}, s.Peeks)
		f.answer(&s.Reads)
		s.Found.DueIn("b", 3*sec)
		f.Skimmed(s, f.now)
		require.InDelta(t, 3*sec, f.waits(), float64(ms), "until the job that the peek has found")
	}
}

func TestASecondReadJoinsTheSkimForAJobOfTheWorkersOwnShift(t *testing.T) {
	t.Parallel()
	f := newFixture(t).doze().ranked(1)
	f.Notified("b", f.now)
	f.pass(planner.Shift + planner.Beat)
	f.waits()
	f.Notified("a", f.now)
	require.Equal(t, []string{"a", "b"}, f.skims().Tasks)
	require.Greater(t, f.waits(), 3*planner.Shift)
}

func TestAWorkerThatMissesTheEndOfItsShiftStillReads(t *testing.T) {
	t.Parallel()
	for rank := range 2 {
		f := newFixture(t).doze().ranked(rank)
		f.Notified("b", f.now)
		f.pass(2 * planner.Shift)
		require.Equal(t, []string{"b"}, f.skims().Tasks)
	}
}

func TestAWakeUpIsReadAtTheStartOfTheShiftIfNoOtherMemberMayHaveReadIt(t *testing.T) {
	t.Parallel()
	edge := newFixture(t).doze().ranked(1)
	edge.pass(planner.Shift - planner.Beat)
	edge.Notified("b", edge.now)
	require.Equal(t, planner.Beat, edge.waits(), "the clocks may disagree whose shift it is")

	changed := newFixture(t).doze().ranked(2)
	changed.Notified("b", changed.now)
	require.Equal(t, planner.Shift, changed.ranked(1).waits(), "the member on shift may have left")
}

func TestAWorkerWithoutRoomYieldsAndTheOthersReadUntilItsShiftEnds(t *testing.T) {
	t.Parallel()
	full := newFixture(t).doze().ranked(0)
	full.Notified("a", full.now)
	full.skims(slices.Repeat([]planner.Seen{taken("a")}, 5)...)
	full.Notified("b", full.now)
	require.Zero(t, full.skims(planner.Seen{Task: "b"}).Wanted)
	require.Equal(t, []string{"b"}, next[planner.Yield](full).Tasks)
	full.Notified("b", full.now)
	full.waits()

	other := newFixture(t).doze().ranked(2)
	other.Yielded("b", other.now)
	other.skims()
	other.pass(planner.Shift - ms)
	other.Notified("b", other.now)
	other.skims()
	other.pass(ms)
	other.Notified("b", other.now)
	require.Equal(t, 2*planner.Shift-2*planner.Beat, other.waits())
}

// findsNoRoom lets a wake-up announce more jobs of "b" than the worker has slots.
func (f *fixture) findsNoRoom() {
	f.t.Helper()
	f.Notified("b", f.now)
	f.skims(append(slices.Repeat([]planner.Seen{taken("b")}, 5), planner.Seen{Task: "b"})...)
}

// Such a worker reads outside its shift, but the other members do not. The member on shift may have died.
func TestAWorkerWithoutRoomYieldsAfterItHasJustConnected(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.Listening(true, f.now)
	f.doze().ranked(1).findsNoRoom()
	require.Equal(t, []string{"b"}, next[planner.Yield](f).Tasks)
}

// The other members may have had their last beat, or get the wake-up in the next shift.
func TestAWorkerWithoutRoomYieldsASharedTaskOnlyIfItsShiftIsAboutToBegin(t *testing.T) {
	t.Parallel()
	readLate := func(rank int) *fixture {
		f := newFixture(t).doze().ranked(rank)
		f.Yielded("b", f.now)
		f.skims()
		f.pass(planner.Shift - ms)
		f.findsNoRoom()
		return f
	}
	require.Equal(t, []string{"b"}, next[planner.Yield](readLate(1)).Tasks)
	readLate(2).waits()
}

// That member may be on shift without beating, and without knowing the job's time.
func TestABeatingWorkerReadsADelayedJobOutsideItsShiftAfterAMemberHasYielded(t *testing.T) {
	t.Parallel()
	f := newFixture(t).doze().ranked(2)
	f.Yielded("b", f.now)
	s := next[*planner.Skim](f)
	f.answer(&s.Reads)
	s.Found.DueIn("b", planner.Shift+planner.Beat)
	f.Skimmed(s, f.now)
	f.beat().skims()
	f.pass(planner.Shift + planner.Beat + ms)
	require.Contains(t, f.skims().Tasks, "b")
}

// Transactions that notify commit one after the other, so a slow disk limits their rate.
func TestFrequentWakeUpsOfAnyTaskMakeAWorkerReleaseItsLocks(t *testing.T) {
	t.Parallel()
	for c, beats := range map[struct{ gap, commit time.Duration }]bool{{20 * ms, ms}: true, {30 * ms, ms}: false, {60 * ms, 60 * ms}: true} {
		f := newFixture(t).doze()
		for range 4 {
			f.Notified("a", f.now)
			s := next[*planner.Skim](f)
			f.answer(&s.Reads)
			f.pass(c.commit)
			s.Seen = []planner.Seen{taken("a")}
			f.Skimmed(s, f.now)
		}
		f.pass(10 * sec)
		for range 24 {
			f.pass(c.gap)
			f.Notified("not served", f.now)
		}
		locked, _, _ := f.Sleeping(f.now)
		require.Equal(t, !beats, locked, "%+v", c)
	}
}

func TestAWorkerBeatsInItsShiftsUntilJobsAreRare(t *testing.T) {
	t.Parallel()
	f := newFixture(t).doze().ranked(1).beat()
	want := slices.Concat([]time.Duration{planner.Shift}, slices.Repeat([]time.Duration{planner.Beat}, 10), []time.Duration{planner.Beat + 2*planner.Shift})
	require.Equal(t, want, f.skimIntervals(12))
	f.pass(f.waits())
	f.skims(taken("a"))
	f.skimIntervals(2)
	next[planner.Lock](f)
}

// The first claim connects and prepares its statements. A worker of a large crew sends no other claim for a long time.
func TestOneSlowClaimDoesNotMakeAWorkerBeat(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	claim := f.claim()
	f.pass(300 * ms)
	f.Claimed(claim, f.now)
	f.d.Wake()
	f.doze()
	for range 24 {
		f.pass(50 * ms)
		f.Notified("not served", f.now)
	}
	locked, _, _ := f.Sleeping(f.now)
	require.True(t, locked)
}

// Ten empty beats in a row never come at twenty jobs a second.
func TestAWorkerStopsBeatingIfMostBeatsAreEmpty(t *testing.T) {
	t.Parallel()
	f := newFixture(t).doze().beat()
	for i := range 100 {
		switch step := f.Next(f.now).(type) {
		case planner.Lock:
			return
		case *planner.Skim:
			f.answer(&step.Reads)
			if i%3 == 0 {
				step.Seen = []planner.Seen{taken("a")}
			}
			f.Skimmed(step, f.now)
		}
		f.pass(planner.Beat)
	}
	t.Fatal("the worker still beats")
}

func TestJobsThatFillABeatHideNoOtherTask(t *testing.T) {
	t.Parallel()
	f := newFixture(t).doze().beat()
	f.skims(slices.Repeat([]planner.Seen{{Task: "a"}}, planner.MostSkimmed)...)
	require.Equal(t, []string{"b"}, f.skims().Tasks)
	f.claimsNothing()
	poll := f.poll()
	poll.Found.Paused["a"] = true
	f.Polled(poll, f.now)
	f.pass(f.waits())
	s := f.skims()
	require.Equal(t, []string{"b"}, s.Tasks)
	require.Equal(t, []planner.TaskPoll{{Task: "a", Unlaned: true}}, s.Polls, "finds the other lanes of the task")
}

func TestAWorkerWithWorkFindsJobsWithoutANotificationWithinItsPollInterval(t *testing.T) {
	t.Parallel()
	f := newFixture(t).doze()
	f.Notified("a", f.now)
	f.skims(taken("a"))
	require.Equal(t, []time.Duration{2 * sec, 2 * sec}, f.skimIntervals(2))
	f.pass(f.waits())
	f.skims(taken("b"))
	require.Equal(t, []time.Duration{20 * ms, 20 * ms, 40 * ms}, f.skimIntervals(3), "more such jobs will follow")
}

// The series ends, so a worker that stays idle only polls again.
func TestAJobThatOnlyTheFallbackPollFindsStartsQuickSkims(t *testing.T) {
	t.Parallel()
	f := newFixture(t).doze()
	f.pass(f.waits())
	poll := f.poll()
	poll.Found.Lanes["a"] = []string{""}
	f.Polled(poll, f.now)
	f.delivers(f.claim(), "a", "")
	f.pollsNothing()
	f.d.Finish(f.started[0], dispatch.Outcome{Kind: history.Succeeded}, f.now)
	f.d.Confirm(f.d.TakeRound(f.now.Add(sec), 1, 1))
	require.Equal(t, []time.Duration{20 * ms, 20 * ms, 40 * ms}, f.skimIntervals(3))
	f.skimIntervals(8)
	f.pollIntervals(1)
	f.skimIntervals(1)
	f.pollIntervals(1)
	require.Equal(t, []time.Duration{30 * sec, 30 * sec}, f.pollIntervals(2))
}

// No notification reports the commit.
func TestAnEnqueueThatDoesNotNotifyStartsQuickSkims(t *testing.T) {
	t.Parallel()
	f := newFixture(t).doze()
	f.Enqueued("a", false, false, f.now)
	require.Equal(t, []time.Duration{20 * ms, 20 * ms, 40 * ms, 80 * ms}, f.skimIntervals(4))
}

// The poll from the heads is not affordable, so the next one reads only the newest jobs.
func TestThePollAfterAFullSkimReachesBackToTheLastCompleteRead(t *testing.T) {
	t.Parallel()
	f := newFixture(t).doze()
	var read time.Time
	slowPoll := func() {
		poll := f.poll()
		read = f.now
		f.pass(100 * ms)
		f.Polled(poll, f.now)
	}
	f.pass(ms)
	f.claimTask("a")
	slowPoll()
	f.claimsNothing()
	slowPoll()
	f.pass(200 * ms)
	f.Notified("a", f.now)
	f.skims(slices.Repeat([]planner.Seen{{Task: "a", Lane: "many"}}, planner.MostSkimmed)...)
	require.Equal(t, read, f.earlyPoll("a").Polls[0].Since)
}
