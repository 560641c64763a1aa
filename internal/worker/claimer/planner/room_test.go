package planner_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/worker/claimer/planner"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

func TestAWorkerClaimsAheadWhatItsSlotsFinishDuringAClaim(t *testing.T) {
	t.Parallel()
	const µs = time.Microsecond
	for name, c := range map[string]struct {
		task       dispatch.Task
		claim, rtt time.Duration
		ahead      int
	}{
		"unknown":                {dispatch.Task{}, ms, 0, 0},
		"1 ms, claims of 1 ms":   {dispatch.Task{Mean: ms}, ms, 0, 5 * (2 + 5)},
		"1 ms, claims of 10 ms":  {dispatch.Task{Mean: ms}, 10 * ms, 0, 5 * (20 + 5)},
		"100 ms":                 {dispatch.Task{Mean: 100 * ms}, ms, 0, 0},
		"1 s":                    {dispatch.Task{Mean: sec}, ms, 0, 0},
		"1 s, slow claims":       {dispatch.Task{Mean: sec}, 200 * ms, 0, 0},
		"1 µs":                   {dispatch.Task{Mean: µs}, ms, 0, 2000},
		"1 µs, slow claims":      {dispatch.Task{Mean: µs}, sec, 0, 2000},
		"1 µs, over a slow link": {dispatch.Task{Mean: µs}, sec, 20 * ms, 4000},
		"payloads of 1 MiB":      {dispatch.Task{Mean: µs, Bytes: 1 << 20}, ms, 0, 8},
		"a limit for lanes":      {dispatch.Task{Mean: ms, LaneLimit: 2}, ms, 0, 0},
		"two slots":              {dispatch.Task{Mean: ms, Limit: 2}, ms, 0, 2 * (2 + 5)},
	} {
		f := newFixture(t, &c.task)
		f.rtt = c.rtt
		mean := c.task.Mean
		for range 100 { // the time of claims is smoothed
			claim := f.claim()
			f.pass(c.claim + 10)
			f.Claimed(claim, f.now)
			f.d.Wake("")
		}
		c.task.Mean = mean
		require.Equal(t, c.task.Limit+c.ahead, f.claim().Asks()[0].Jobs, name)
	}
}

// Other workers may be idle, and the jobs may be far longer than the last ones.
func TestNothingIsClaimedAheadWithTheMeanOfAnEarlierBacklog(t *testing.T) {
	t.Parallel()
	f := newFixture(t).doze()
	f.d.Task("a").Mean = ms
	f.d.Wake("a")
	require.Equal(t, 5, f.claim().Room())
}

// Guarantee 4: an isolated job may kill the process.
func TestNothingIsClaimedAheadBesideAnIsolatedJob(t *testing.T) {
	t.Parallel()
	f := newFixture(t, &dispatch.Task{Name: "a"})
	f.d.Wake("")
	f.claimsNothing()
	f.d.Task("a").Mean = ms
	f.d.Alarm.ClaimNow()
	claim := f.claim()
	require.Greater(t, claim.Room(), 5)
	f.Claimed(claim, f.now)
	poll := f.poll()
	poll.Found.Isolated["a"] = []string{""}
	f.Polled(poll, f.now)
	claim = f.claim()
	require.Equal(t, 5, claim.Room())
	require.True(t, claim.Batches[0].Isolated)
}

func TestAPolledTaskWithoutRoomHidesNoOther(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.claimsNothing()
	poll := f.poll()
	poll.Found.Lanes["a"] = []string{""}
	f.Polled(poll, f.now)
	dispatch.SetLoad(f.d, 0, 5)
	require.Equal(t, []string{"b"}, tasksOf(f.claim()))
}

// Guarantee 5. Such a worker would otherwise run the whole queue.
func TestResultsThatCannotBeWrittenStopClaims(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	dispatch.SetLoad(f.d, planner.MaxUnsaved, 0)
	require.Equal(t, 30*sec, f.waits())
	require.True(t, f.d.Alarm.AwaitsRoom())
	dispatch.SetLoad(f.d, planner.MaxUnsaved-1, 0)
	f.claim()
}

func TestAHigherPriorityIsClaimedWhileLowerJobsAreBuffered(t *testing.T) {
	t.Parallel()
	f := newFixture(t, &dispatch.Task{Name: "a"}, &dispatch.Task{Name: "b", Priority: 1})
	f.claimsNothing()
	f.d.Task("a").Mean = ms
	low := slices.Repeat([]dispatch.Attempt{{Task: "a"}}, 10)
	f.d.Receive(f.now, &dispatch.Claim{Token: 1, Attempts: low})
	f.d.Wake("b")
	require.Equal(t, []string{"b"}, tasksOf(f.claim()))
}
