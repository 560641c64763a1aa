package planner_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/worker/claimer/planner"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// afterAStream returns a worker under an old snapshot: polls take the given time, and one claim has found a job and the next none.
func afterAStream(t *testing.T, poll time.Duration) *fixture {
	f := newFixture(t)
	f.claimsNothing()
	p := f.poll()
	f.pass(poll)
	f.Polled(p, f.now)
	f.floors = true
	f.pass(time.Minute)
	f.d.Wake()
	f.delivers(f.claim(), "a", "")
	f.d.Wake()
	f.claimsNothing()
	return f
}

// A slow poll would stop the claims at each short gap in a stream of jobs.
func TestASlowPollWaitsUntilNoJobHasComeForAsLongAsItTakes(t *testing.T) {
	t.Parallel()
	f := afterAStream(t, 15*ms)
	require.Equal(t, 15*ms, f.waits())
	f.pass(15 * ms)
	f.poll()
}

// Beside a large backlog, a poll passes all future jobs. With LaneConcurrency, one would follow each job. Other slow polls
// have met a new connection or a busy machine, and a pause after them would only delay jobs whose time is in the past.
func TestOnlySlowPollsThatKeepMeetingDueJobsAreDelayed(t *testing.T) {
	t.Parallel()
	for _, backlog := range []bool{false, true} {
		f := newFixture(t)
		for range 3 {
			f.d.Wake()
			f.claimsNothing()
			p := f.poll()
			f.pass(40 * ms)
			p.Found.Paused[p.Polls[0].Task] = backlog
			f.Polled(p, f.now)
		}
		f.d.Wake()
		f.claimsNothing()
		if backlog {
			require.Positive(t, f.waits())
			f.pass(800 * ms)
			f.claimsNothing()
		}
		f.poll()
	}
}

// A claim that becomes due during a poll makes the claimer drop the poll's result. If that happened to each slow poll, the
// worker would find no job below a floor, and RunOnce would not return.
func TestASlowPollThatHasWaitedIsNotInterrupted(t *testing.T) {
	t.Parallel()
	f := afterAStream(t, sec)
	f.pass(990 * ms)
	f.pass(f.waits())
	f.poll()
	require.False(t, f.ClaimDue(f.now.Add(sec)))
}

func TestAPollContinuesAfterTheLastLaneOfEachPage(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.claimsNothing()
	poll := f.poll()
	poll.Found.After["b"] = "m"
	f.Polled(poll, f.now)
	poll = next[*planner.Poll](f)
	require.Equal(t, []planner.TaskPoll{{Task: "b", After: "m"}}, poll.Polls)
	poll.Found.Lanes["b"] = []string{"z"}
	f.Polled(poll, f.now)
	require.Contains(t, f.claim().Fetches[0].Parts[1].Lanes, "z")
}

// Only a poll from the heads finds a job in a new lane that was committed late.
func TestATaskThatHadNoRoomDuringAPollIsPolledBeforeItsClaim(t *testing.T) {
	t.Parallel()
	f := newFixture(t).idle()
	dispatch.SetLoad(f.d, 0, 5)
	f.pass(f.waits())
	f.pollsNothing()
	dispatch.SetLoad(f.d, 0, 0)
	f.d.Wake()
	require.Equal(t, []planner.TaskPoll{{Task: "a"}}, f.earlyPoll("a").Polls)
}

// busyPoll lets the time pass, and reports whether the poll before the next claim starts at the heads. It then takes the given time.
func (f *fixture) busyPoll(after, takes time.Duration) (fromHeads bool) {
	f.t.Helper()
	f.pass(after)
	f.d.Wake()
	poll := f.poll()
	require.True(f.t, poll.Early)
	fromHeads = poll.Polls[0].FromHeads()
	if fromHeads {
		f.pass(takes)
	}
	poll.Found.Lanes["a"] = []string{"x"}
	f.Polled(poll, f.now)
	claim := next[*planner.Claim](f)
	claim.Sent = f.now
	f.Claimed(claim, f.now)
	return fromHeads
}

func TestSlowPollsFromTheHeadsAreRareAndQuickOnesContinue(t *testing.T) {
	t.Parallel()
	f := newFixture(t, &dispatch.Task{Name: "a"})
	require.True(t, f.busyPoll(0, 500*ms))
	require.False(t, f.busyPoll(21*ms, 500*ms))
	require.True(t, f.busyPoll(100*ms, 500*ms), "one slow poll proves nothing")
	require.False(t, f.busyPoll(sec, 500*ms), "claims have most of the time")
	require.True(t, f.busyPoll(1100*ms, 500*ms))
}

func TestRunOnceEndsOnlyAfterAPollThatBeganWithoutJobs(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.claimsNothing()
	dispatch.SetLoad(f.d, 1, 0)
	poll := f.poll()
	dispatch.SetLoad(f.d, 0, 0) // the result may have made a job pending after the poll's snapshot
	f.Polled(poll, f.now)
	require.False(t, f.Drained(sec, f.now))
	f.pollsNothing()
	require.True(t, f.Drained(sec, f.now))
}

// The second poll would be delayed if the first one was slow, and the claims in the meantime would make RunOnce wait for it.
func TestRunOnceRequestsNoPollWhileOneIsUnderWay(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.claimsNothing()
	p := f.poll()
	require.False(t, f.Drained(sec, f.now))
	f.Polled(p, f.now)
	require.True(t, f.Drained(sec, f.now))
	require.Positive(t, f.waits())
}
