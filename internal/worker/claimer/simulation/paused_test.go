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

// Stories in which a customer is paused, and has so many due jobs that they would fill a skim.

// pauseBacklog gives the task such a backlog from the start.
func (w *world) pauseBacklog(t *task) {
	for range planner.MostSkimmed {
		t.insert(&job{task: t, lane: pausedLane, runAt: w.now.Add(-time.Hour)})
	}
}

// pausedService plans 100 jobs a second for ten tasks. Every tenth job is delayed. The first task has a paused backlog, and
// so many future jobs that a poll from the heads takes 50 ms.
func (w *world) pausedService(workers int, lasts time.Duration) {
	for range 10 {
		w.addTask(dispatch.Task{}, 20*ms)
	}
	w.pauseBacklog(w.tasks[0])
	w.tasks[0].walk = 50 * ms
	for range workers {
		w.addWorker(32, ms, w.tasks)
	}
	for at := time.Second; at < lasts; at += seconds(w.random.ExpFloat64() / 100) {
		uneven := w.random.Float64() * w.random.Float64()
		j := &job{task: w.tasks[int(uneven*10)], lane: pick(w, "", "", "a", "b")}
		var delay time.Duration
		if w.oneIn(10) {
			delay = time.Second
		}
		w.plan(1)
		w.after(at, func() { w.enqueue([]*job{j}, delay, ms/2, nil) })
	}
}

func TestAPausedBacklogDoesNotMakeWorkersSpin(t *testing.T) {
	t.Parallel()
	const warmUp, lasts = 5 * time.Second, 45 * time.Second // with one fallback poll
	for _, c := range []struct {
		workers         int
		rounds, walking float64 // the most round trips for each job, and the largest share of a core for polls from the heads
	}{
		{workers: 3, rounds: 1, walking: 0.13},
		{workers: 12, rounds: 1, walking: 0.25},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1)
			w.pausedService(c.workers, lasts)
			w.after(warmUp, func() {
				w.cost = cost{rounds: map[string]int{}}
				w.waits = nil
			})
			w.run()
			slices.Sort(w.waits)
			rounds := float64(w.cost.allRounds()) / float64(len(w.waits))
			walking := w.cost.walked.Seconds() / (lasts - warmUp).Seconds()
			start := w.waits[len(w.waits)/2]
			t.Logf("%d workers: %.2f round trips %v, walks take %.2f of a core, median start %v", c.workers, rounds, w.cost.rounds, walking, start)
			require.LessOrEqual(t, rounds, c.rounds)
			require.LessOrEqual(t, walking, c.walking)
			require.LessOrEqual(t, start, planner.Beat)
		})
	}
}

// Only a poll from the heads finds such a job. The world fails if the job waits longer than its excuse.
func TestAJobForThePastStartsWithinTwoSecondsBesideAPausedBacklog(t *testing.T) {
	t.Parallel()
	for _, workers := range []int{1, 3, 12} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1)
			w.pausedService(workers, 12*time.Second)
			for at := 3 * time.Second; at < 10*time.Second; at += 330 * ms {
				w.plan(1)
				w.after(at, func() {
					w.jobs++
					w.tasks[0].insert(&job{id: int64(w.jobs), task: w.tasks[0], lane: "past", runAt: w.now.Add(-time.Minute), excuse: 2*time.Second - patience})
				})
			}
			w.run()
		})
	}
}

// In the story of reconnectSeed, a worker that has just reconnected has no room for the jobs that it reads.
const reconnectSeed = 351

// In the story of lockedSeed, a job arrives in a lane whose only other job is locked.
const lockedSeed = 2642

// The random stories seldom have a paused backlog while their workers beat. Here, the wake-ups of another service make them beat.
func TestNoDueJobWaitsForTheFallbackPollBesideAPausedBacklog(t *testing.T) {
	t.Parallel()
	all := []uint64{reconnectSeed, lockedSeed}
	for seed := range shareOfSeeds(20) {
		if seed != reconnectSeed && seed != lockedSeed {
			all = append(all, seed)
		}
	}
	for _, seed := range all {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, seed)
				w.verbose = seed == *oneSeed && seed != 0
				w.invent()
				w.pauseBacklog(pick(w, w.tasks...))
				for at := time.Duration(0); at < 10*time.Second; at += w.about(20 * ms) {
					w.after(at, func() { w.notify("t:of another service") })
				}
				w.run()
			})
		})
	}
}
