package planner_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/worker/claimer/planner"
	"github.com/rebasejobs/rebase/internal/worker/claimer/rejected"
)

// 2,883 polls a day, not 43,200.
func TestWithoutNotificationsPollsGetRarer(t *testing.T) {
	t.Parallel()
	f := newFixture(t).idle()
	end := f.now.Add(24 * time.Hour)
	require.Equal(t, []time.Duration{2 * sec, 4 * sec, 8 * sec, 16 * sec, 30 * sec, 30 * sec}, f.pollIntervals(6))
	polls := 6
	for ; f.now.Before(end); polls++ {
		f.pollIntervals(1)
	}
	require.Equal(t, 2883, polls)
}

// The worker cannot see the commit of an EnqueueTx of its process.
func TestAnEnqueueInATransactionStartsQuickPolls(t *testing.T) {
	t.Parallel()
	f := newFixture(t).idle()
	f.pollIntervals(6)
	f.Enqueued("a", true, false, f.now)
	require.Equal(t, []time.Duration{20 * ms, 20 * ms, 40 * ms, 80 * ms, 160 * ms}, f.pollIntervals(5))
	f.Enqueued("unserved", true, false, f.now)
	require.Equal(t, 320*ms, f.waits())
}

// A worker that only polls never beats, so it would otherwise claim once for each enqueue of its process.
func TestEnqueuesSoonAfterAClaimShareTheNextOne(t *testing.T) {
	t.Parallel()
	for _, notifies := range []bool{true, false} {
		f := newFixture(t).idle()
		f.d.Notifies = notifies
		f.pass(ms / 2)
		f.Enqueued("a", notifies, true, f.now)
		require.Equal(t, 3*ms/2, f.waits())
		f.pass(3 * ms / 2)
		f.claimsNothing()
		f.pollsNothing()
		f.pass(2 * ms)
		f.Enqueued("a", notifies, true, f.now)
		f.claimsNothing()
	}
}

func TestAJobThatIsFoundStartsTheSeriesOfPollsAgain(t *testing.T) {
	t.Parallel()
	f := newFixture(t).idle()
	f.pollIntervals(6)
	f.claimTask("a")
	f.delivers(f.claim(), "a", "")
	f.pass(f.waits())
	f.claimsNothing()
	f.pollsNothing()
	require.Equal(t, []time.Duration{2 * sec, 4 * sec}, f.pollIntervals(2))
}

func TestASleepingWorkerPollsEvery30SecondsWhenAllEarlierTransactionsHaveEnded(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.oldest = 10
	f.doze()
	require.Equal(t, []time.Duration{50 * ms, 100 * ms, 200 * ms, 400 * ms}, f.pollIntervals(4))
	f.oldest = 11
	require.Equal(t, []time.Duration{800 * ms}, f.pollIntervals(1))
	f.oldest = 12
	require.Equal(t, []time.Duration{1600 * ms, 30 * sec, 30 * sec}, f.pollIntervals(3))
}

// The event may be for a job that the poll does not see.
func TestAnEventDuringAPollIsNotForgotten(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		event func(*fixture)
		wait  time.Duration
	}{
		"a retry is due soon":         {func(f *fixture) { f.d.Alarm.ClaimTaskBy(f.d.Task("a"), f.now.Add(5*ms)) }, 5 * ms},
		"an enqueue is not committed": {func(f *fixture) { f.Enqueued("a", false, false, f.now) }, 20 * ms},
	} {
		for _, f := range []*fixture{newFixture(t).idle(), newFixture(t).doze()} {
			f.pass(f.waits())
			poll := f.poll()
			c.event(f)
			f.Polled(poll, f.now)
			require.Equal(t, c.wait, f.waits(), name)
		}
	}
}

// The poll may have passed the task of the wake-up.
func TestAWakeUpDuringAPollLeadsToAClaimOfItsTask(t *testing.T) {
	t.Parallel()
	f := newFixture(t).idle()
	f.pass(f.waits())
	poll := f.poll()
	poll.Found.Lanes["a"] = []string{""}
	f.claimTask("b")
	f.Polled(poll, f.now)
	require.ElementsMatch(t, []string{"a", "b"}, tasksOf(f.claim()))
}

// The next connection may already receive notifications when the claimer learns that it has got the locks.
func TestLocksEndWithTheirConnection(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.connection = 1
	lock := next[planner.Lock](f.idle())
	f.connection = 2
	f.Locked(lock, true, f.now)
	locked, _, _ := f.Sleeping(f.now)
	require.False(t, locked)
}

func TestAWorkerWithoutAFreeSlotReleasesItsLocksAfterHalfASecond(t *testing.T) {
	t.Parallel()
	f := newFixture(t).doze()
	for range 5 {
		f.Notified("a", f.now)
		f.pass(10 * ms)
		f.skims(taken("a"))
	}
	require.Equal(t, 500*ms, f.waits())
	f.pass(500 * ms)
	require.False(t, next[planner.Unlock](f).Stay)
	require.Equal(t, 30*sec, f.waits())
	require.True(t, f.d.Alarm.AwaitsRoom())
}

// Producers with Notify: Never depend on it.
func TestClaimsOfOtherTasksDoNotPostponeTheFallbackPoll(t *testing.T) {
	t.Parallel()
	f := newFixture(t).doze()
	for range 29 {
		f.pass(sec)
		f.Notified("a", f.now)
		f.skims()
	}
	f.pass(f.waits())
	require.Len(t, f.poll().Polls, 2)
}

func TestARejectedJobIsTriedAgainDuringTheBacklogOfAnotherTask(t *testing.T) {
	t.Parallel()
	f := newFixture(t).doze()
	f.Rejected.Add(rejected.Job{ID: 1, Task: "a"}, f.now)
	for _, want := range [][]string{{"b"}, {"a", "b"}} {
		f.pass(600 * ms)
		f.claimTask("b")
		claim := f.claim()
		require.ElementsMatch(t, want, tasksOf(claim))
		f.delivers(claim, "b", "")
	}
}
