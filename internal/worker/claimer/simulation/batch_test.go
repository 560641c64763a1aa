package simulation_test

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// The jobs of a call end together, and all fail if one of them does. Each job has three attempts, and may fail its
// last one only alone. The other rules are those of all stories, with a call in place of a handler.

const maxAttempts = 3

// In the story of idleTasksSeed, several idle tasks with batches have a higher priority than a due job.
const idleTasksSeed = 263

// In the stories of restingSeeds, a worker reads a job outside its shift and during its BatchInterval.
var restingSeeds = []uint64{2084, 3914}

// In the story of mixedLimitsSeed, a call ends with a job that counts against no limit, after one that does.
const mixedLimitsSeed = 1252

// Guarantee 23.
func TestBatchesKeepAllLimitsAndNoDueJobWaitsForThem(t *testing.T) {
	t.Parallel()
	first, last := uint64(1), shareOfSeeds(4)
	if *oneSeed != 0 {
		first, last = *oneSeed, *oneSeed
	}
	var all []uint64
	if *oneSeed == 0 {
		all = append([]uint64{idleTasksSeed, mixedLimitsSeed}, restingSeeds...)
	}
	for seed := first; seed <= last; seed++ {
		all = append(all, seed)
	}
	shared := 0
	for _, seed := range all {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, seed)
				w.verbose = seed == *oneSeed
				w.withBatches = true
				w.invent()
				w.run()
				shared += len(slices.DeleteFunc(w.callSizes, func(n int) bool { return n == 1 }))
			})
		})
	}
	t.Logf("%d calls with several jobs", shared)
	require.Greater(t, shared, int(last-first))
}

func TestBatchesAreFullInABacklogBesideLongJobs(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for seed := range shareOfSeeds(20) {
		synctest.Test(t, func(t *testing.T) {
			const size, calls = 20, 100
			w := newWorld(t, seed)
			batched := w.addTask(dispatch.Task{BatchSize: size, BatchInterval: pick(w, 0, time.Minute)}, 50*ms)
			long := w.addTask(dispatch.Task{}, time.Second)
			lanes := pick(w, 1, 3, pageLanes)
			for i := range size * calls {
				batched.insert(&job{id: int64(-i), task: batched, lane: fmt.Sprint("l", i%lanes), runAt: w.now})
			}
			w.plan(size * calls)
			w.planJobs(0, 20, job{task: long})
			for range 1 + w.random.IntN(3) {
				w.addWorker(5, w.spread(ms/5, 10*ms), w.tasks)
			}
			w.run()
			require.Equal(t, size, slices.Min(w.callSizes[:calls/2]), "seed %d: %v", seed, w.callSizes)
			require.Less(t, w.now.Sub(w.began), time.Minute, "seed %d: the backlog has waited for the interval", seed)
		})
	}
}

func TestABacklogWithLimitsRunsInFullBatchesAndDoesNotWaitForTheInterval(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const size, calls = 20, 60
	for seed := range shareOfSeeds(10) {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, seed)
			declared := pick(w,
				dispatch.Task{Rate: 50, Burst: 5, Reserve: size},
				dispatch.Task{Rate: 50, Burst: size},
				dispatch.Task{LaneRate: 50, LaneBurst: 5, LaneReserve: size},
				dispatch.Task{LaneLimit: size})
			declared.BatchSize = size
			declared.BatchInterval = time.Minute
			declared.ByLane = w.oneIn(2)
			task := w.addTask(declared, 50*ms)
			lanes := pick(w, 1, 3)
			for i := range size * calls {
				task.insert(&job{id: int64(-i), task: task, lane: fmt.Sprint("l", i%lanes), runAt: w.now})
			}
			w.plan(size * calls)
			workers := pick(w, 1, 3)
			for range workers {
				w.addWorker(5, w.spread(ms/5, 10*ms), w.tasks)
			}
			w.run()
			require.LessOrEqual(t, len(w.callSizes), calls*10/9, "seed %d: %v", seed, w.callSizes)
			require.Less(t, w.now.Sub(w.began), time.Minute, "seed %d: the backlog has waited for the interval", seed)
		})
	}
}

// inventBatches lets most tasks of a story run in batches. The seed selects some options, so that the stories with names
// stay as they are.
func (w *world) inventBatches() {
	for _, t := range w.tasks {
		if !w.oneIn(3) {
			t.declared.BatchSize = pick(w, 1, 4, 25)
			t.declared.BatchInterval = pick(w, 0, 0, 30*ms, 2*time.Second)
			t.declared.ByLane = w.seed%3 == 0
			if hasReserve := w.seed%6 < 2; hasReserve {
				t.declared.Reserve = min(t.declared.BatchSize, int(10*t.declared.Rate))
				t.declared.LaneReserve = min(t.declared.BatchSize, int(10*t.declared.LaneRate))
			}
		}
	}
}

// join adds an attempt to the call of its batch.
func (k *worker) join(batch any, a *dispatch.Attempt) {
	k.calls[batch] = append(k.calls[batch], a)
	if len(k.calls[batch]) > 1 {
		return
	}
	j := a.Job.(*job)
	k.checkHandlers(k.d.Task(a.Task), 1)
	recovered := k.recovered[a.Task]
	k.after(k.w.about(cmp.Or(j.lasts, j.task.handler)), func() {
		members := k.calls[batch]
		delete(k.calls, batch)
		k.checkHandlers(k.d.Task(a.Task), -1)
		k.w.checkCall(members, recovered)
		k.endCall(members)
	})
}

func (k *worker) endCall(members []*dispatch.Attempt) {
	outcome := dispatch.Outcome{Kind: history.Succeeded}
	for _, a := range members {
		if j := a.Job.(*job); j.failures > 0 {
			j.failures--
			outcome = dispatch.Outcome{Kind: history.Failed, Delay: k.w.spread(ms, 5*time.Second)}
		}
	}
	for _, a := range members {
		if outcome.Kind == history.Failed {
			k.recovered[a.Task] = 0
		} else if a.Number > 1 {
			k.recovered[a.Task] += 2
		}
		next, _ := k.d.Finish(a, outcome, k.w.now)
		if dead := a.Outcome.Kind == history.Failed && a.Number >= maxAttempts; dead && len(members) > 1 {
			k.w.fail("job %d has failed its last attempt in a call of %d jobs", a.ID, len(members))
		}
		if next != nil {
			k.start(next)
		}
	}
}

// checkCall checks which jobs have shared a call. recovered is the worker's count at the start of the call.
func (w *world) checkCall(members []*dispatch.Attempt, recovered int) {
	w.callSizes = append(w.callSizes, len(members))
	first := members[0]
	size := w.byName[first.Task].declared.BatchSize
	for _, a := range members {
		most := size
		switch {
		case a.Crashes != 0 || a.Setbacks > 0:
			most = 1
		case a.Number >= maxAttempts:
			most = min(max(recovered, 1), size)
		case a.Number == 2:
			most = min(max(recovered, map[int]int{1: 1, 4: 2, 25: 5}[size]), size)
		}
		mixed := a.Task != first.Task || (a.Number == 1) != (first.Number == 1)
		mixesLanes := w.byName[a.Task].declared.ByLane && a.Lane != first.Lane
		if mixed || mixesLanes || len(members) > most {
			w.fail("job %d has had attempt %d in a call of %d jobs, with attempt %d of job %d", a.ID, a.Number, len(members), first.Number, first.ID)
			return
		}
	}
}

// needsMoreSlots reports whether the job is in a batch that the claim could not foresee: it is a retry, or its lane may
// have its own priority.
func needsMoreSlots(a dispatch.Attempt) bool {
	declared := a.Job.(*job).task.declared
	return declared.BatchSize > 0 && (a.Number > 1 || declared.LanePriorities != nil)
}

// hasExtraBatches reports whether such jobs may still wait for a slot.
func (k *worker) hasExtraBatches() bool {
	return slices.ContainsFunc(dispatch.Claims(k.d), func(c *dispatch.Claim) bool { return slices.ContainsFunc(c.Attempts, needsMoreSlots) })
}

func (k *worker) rests() bool { return slices.ContainsFunc(k.d.Tasks, (*dispatch.Task).RestsLocked) }

// watchRests sets the dispatcher's timer if a task has begun its interval.
func (k *worker) watchRests() {
	if k.rests() {
		k.expire()
	}
}
