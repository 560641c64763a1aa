package planner_test

import (
	"slices"
	"strings"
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
			f.d.Wake()
		}
		dispatch.SetMean(&c.task, mean)
		require.Equal(t, c.task.Limit+c.ahead, f.claim().Asks()[0].Jobs, name)
	}
}

func TestAWorkerClaimsAheadOnlyFourJobsForEachOneThatItHasMeasured(t *testing.T) {
	t.Parallel()
	f := quickTasks(t, "a")
	f.d.Task("a").Samples = 3
	require.Equal(t, 5+3*4, f.claim().Room())
}

// Other workers may be idle, and the jobs may be far longer than the last ones.
func TestNothingIsClaimedAheadWithTheMeanOfAnEarlierBacklog(t *testing.T) {
	t.Parallel()
	f := newFixture(t).doze()
	dispatch.SetMean(f.d.Task("a"), ms)
	f.claimTask("a")
	require.Equal(t, 5, f.claim().Room())
}

// Guarantee 4: an isolated job may kill the process.
func TestNothingIsClaimedAheadBesideAnIsolatedJob(t *testing.T) {
	t.Parallel()
	f := newFixture(t, &dispatch.Task{Name: "a"})
	f.d.Wake()
	f.claimsNothing()
	dispatch.SetMean(f.d.Task("a"), ms)
	f.d.Alarm.ClaimNow()
	claim := f.claim()
	require.Greater(t, claim.Room(), 5)
	f.Claimed(claim, f.now)
	poll := f.poll()
	poll.Found.Isolated["a"] = []string{""}
	f.Polled(poll, f.now)
	claim = f.claim()
	require.Equal(t, 5, claim.Room())
	require.True(t, claim.Fetches[0].Isolated)
}

func TestTheEndOfAnIsolatedJobCausesTheClaimOfTheNextOne(t *testing.T) {
	t.Parallel()
	f := newFixture(t, &dispatch.Task{Name: "a"}).doze()
	f.d.Receive(f.now, &dispatch.Claim{Token: 1, Attempts: []dispatch.Attempt{{Task: "a", Plain: true, Crashes: 1}}})
	f.claimTask("a")
	f.claimsNothing()
	poll := f.poll()
	poll.Found.Isolated["a"] = []string{""}
	f.Polled(poll, f.now)
	f.claimsNothing()
	require.Positive(t, f.waits())

	f.succeeds()
	require.True(t, f.claim().Fetches[0].Isolated)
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
	dispatch.SetMean(f.d.Task("a"), ms)
	low := slices.Repeat([]dispatch.Attempt{{Task: "a"}}, 10)
	f.d.Receive(f.now, &dispatch.Claim{Token: 1, Attempts: low})
	f.claimTask("b")
	require.Equal(t, []string{"b"}, tasksOf(f.claim()))
}

// quickTasks returns a worker in a backlog of tasks whose handlers take no time.
func quickTasks(t *testing.T, names ...string) *fixture {
	var tasks []*dispatch.Task
	for _, name := range names {
		tasks = append(tasks, &dispatch.Task{Name: name})
	}
	f := newFixture(t, tasks...)
	f.d.Wake()
	f.claimsNothing()
	for _, task := range tasks {
		dispatch.SetMean(task, time.Microsecond)
	}
	f.d.Wake()
	return f
}

// receive gives the dispatcher a claim with n jobs of a size.
func (f *fixture) receive(task string, n, size int) *dispatch.Claim {
	jobs := slices.Repeat([]dispatch.Attempt{{Task: task, Size: size}}, n)
	c := &dispatch.Claim{Token: int64(len(dispatch.Claims(f.d)) + 1), Attempts: jobs}
	f.d.Receive(f.now, c)
	return c
}

func TestTheSizesOfTheLastClaimLimitTheNextOne(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		sizes []int
		ahead int
	}{
		"large from the start": {[]int{1 << 20}, 8},
		"large after small":    {[]int{100, 1 << 20}, 8},
		"small":                {[]int{100}, 2000},
		"small after large":    {append([]int{1 << 20}, slices.Repeat([]int{100}, 80)...), 2000},
	} {
		f := quickTasks(t, "a")
		for _, size := range c.sizes {
			f.receive("a", 5, size)
			dispatch.Release(f.d)
		}
		require.Equal(t, c.ahead, f.claim().Room(), name)
	}
}

func TestTasksWithLargeJobsShareTheBytesAhead(t *testing.T) {
	t.Parallel()
	f := quickTasks(t, "a", "b")
	f.receive("a", 5+1, 1<<20)
	f.receive("b", 1, 1<<20)
	require.Equal(t, 8-2, f.claim().Room(), "two jobs are already buffered")
}

func TestLargeResultsThatAreNotWrittenStopClaims(t *testing.T) {
	t.Parallel()
	f := quickTasks(t, "a")
	c := f.receive("a", 5+256, 100) // five start
	result := strings.Repeat("1", 64<<10)
	for i := range c.Attempts {
		c.Attempts[i].SetResult(result)
	}
	dispatch.Release(f.d)
	require.IsType(t, planner.Wait{}, f.Next(f.now))
	require.True(t, f.d.Alarm.AwaitsRoom())
}
