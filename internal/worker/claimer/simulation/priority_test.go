package simulation_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/worker/claimer/planner"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// A race has two backlogs. The low one is running when the high one arrives.
type race struct {
	low, high           *task
	lowLanes, highLanes []string
}

const (
	backlog     = 150
	highArrives = time.Second + 50*ms
)

// newRace makes up workers and two backlogs: of two tasks, or of lanes of one task. limits contains the limits of the high task.
func (w *world) newRace(limits dispatch.Task, oneTask bool) race {
	handler := w.spread(ms, 100*ms)
	lanes := [][]string{{""}, {"a"}, {"", "a", "b"}}
	r := race{lowLanes: pick(w, lanes...), highLanes: pick(w, lanes...)}
	if limits.LaneLimit > 0 || limits.LaneRate > 0 {
		r.highLanes = []string{"a"}
	}
	if oneTask {
		r.highLanes = pick(w, []string{"x"}, []string{"x", "y"})
		limits.LanePriorities = map[string]int{"x": 1, "y": 1}
		r.high = w.addTask(limits, handler)
		r.low = r.high
	} else {
		limits.Priority = 1
		r.high = w.addTask(limits, handler)
		r.low = w.addTask(dispatch.Task{LaneLimit: pick(w, 0, 0, 1000)}, handler)
		if limits.Group != "" {
			r.low.declared.Group = limits.Group
			r.low.declared.Limit = limits.Limit
		}
	}
	for range 1 + w.random.IntN(3) {
		w.addWorker(pick(w, 2, 5), w.spread(ms/5, ms), w.tasks)
	}
	enqueue := func(at time.Duration, t *task, lanes []string, n int) {
		jobs := make([]*job, n)
		for i := range jobs {
			jobs[i] = &job{task: t, lane: lanes[i%len(lanes)]}
		}
		w.plan(n)
		w.after(at, func() { w.enqueue(jobs, 0, ms, nil) })
	}
	// A busy worker can take 100 ms to notice the first lane that a task has ever had.
	w.plan(1)
	w.enqueue([]*job{{task: r.high, lane: r.highLanes[len(r.highLanes)-1]}}, 2*time.Second, ms, nil)
	enqueue(time.Second, r.low, r.lowLanes, 3*backlog)
	enqueue(highArrives, r.high, r.highLanes, backlog)
	return r
}

func (r race) isHigh(s claimedJob) bool {
	return s.job.task == r.high && slices.Contains(r.highLanes, s.job.lane)
}

// lowAmongHigh returns the number of low jobs that were claimed between two jobs of the high backlog.
func (r race) lowAmongHigh(claimed []claimedJob, first, last int) (low int) {
	high := 0
	for _, s := range claimed {
		if r.isHigh(s) {
			high++
		} else if high >= first && high < last {
			low++
		}
	}
	return low
}

// At the beginning, some workers have not found the high jobs. At the end, some workers find no high job.
func TestNoLowJobIsClaimedDuringABacklogOfHighOnes(t *testing.T) {
	t.Parallel()
	for seed := range shareOfSeeds(25) {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, seed)
			w.verbose = seed == *oneSeed && seed != 0
			r := w.newRace([]dispatch.Task{{}, {Group: "g", Limit: 3}}[seed%2], w.oneIn(2))
			w.run()
			noticed := w.began.Add(highArrives + ms + planner.Beat) // guarantee 18; a backlog of quick jobs is half done by then
			claimed := slices.DeleteFunc(w.claimed, func(s claimedJob) bool { return !r.isHigh(s) && s.at.Before(noticed) })
			require.Zero(t, r.lowAmongHigh(claimed, backlog/2, backlog*2/3), "seed %d", seed)
		})
	}
}

// The rule of the world checks that no slot stays free. This test also requires that the high jobs get the slots that they can use.
func TestAHighPriorityThatCannotUseASlotLeavesItToLowerOnes(t *testing.T) {
	t.Parallel()
	for i, limits := range []dispatch.Task{{Limit: 1}, {LaneLimit: 1}, {Rate: 10, Burst: 1}, {LaneRate: 10, LaneBurst: 1}} {
		for seed := range shareOfSeeds(300) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, seed)
				w.verbose = seed == *oneSeed && seed != 0
				r := w.newRace(limits, false)
				w.run()
				name := fmt.Sprintf("limits %d, seed %d", i, seed)
				firstHigh := w.claimed[slices.IndexFunc(w.claimed, r.isHigh)]
				require.Less(t, firstHigh.at.Sub(firstHigh.job.runAt), patience, name)
				if lastLow := lastIndex(w.claimed, func(s claimedJob) bool { return !r.isHigh(s) }); w.claimed[lastLow].at.After(firstHigh.at) {
					require.Positive(t, r.lowAmongHigh(w.claimed, 1, backlog), name)
				}
			})
		}
	}
}

func lastIndex(claimed []claimedJob, match func(claimedJob) bool) int {
	for i, s := range slices.Backward(claimed) {
		if match(s) {
			return i
		}
	}
	return -1
}
