package simulation_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// Stories in which what a worker has measured earlier must not delay a job. Their times are virtual, and so exact.

// waitsOf runs a story, and returns the sorted waits of the jobs that started after the given time.
func waitsOf(t *testing.T, from time.Duration, story func(*world)) (waits []time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		story(w)
		w.after(from, func() { w.waits = nil })
		w.run()
		waits = slices.Sorted(slices.Values(w.waits))
	})
	t.Logf("median %v, 99 %% %v, longest %v", waits[len(waits)/2], waits[len(waits)*99/100], waits[len(waits)-1])
	return waits
}

func TestABurstOfLongJobsAfterShortOnesReachesAllIdleWorkers(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ usual, burstAt, most time.Duration }{
		{usual: ms, burstAt: 6 * time.Second, most: 50 * ms},
		{usual: 5 * ms, burstAt: 6 * time.Second, most: 50 * ms},
		{usual: ms, burstAt: 4 * time.Second, most: 500 * ms}, // among the short jobs, one of which can mislead a worker
	} {
		waits := waitsOf(t, c.burstAt, func(w *world) {
			task := w.addTask(dispatch.Task{}, c.usual)
			for range 6 {
				w.addWorker(5, ms, w.tasks)
			}
			for at := time.Second; at < min(5*time.Second, c.burstAt); at += 10 * ms {
				w.planJobs(at, 1, job{task: task})
			}
			w.planJobs(c.burstAt-ms/10, 1, job{task: task, lasts: c.burstAt / 1000})
			w.planJobs(c.burstAt, 30, job{task: task, lasts: time.Minute})
		})
		require.Less(t, waits[len(waits)-1], c.most, "%+v", c)
	}
}

func TestASlowFirstClaimDoesNotDelayTheWakeUpsOfALargeCrew(t *testing.T) {
	t.Parallel()
	waits := waitsOf(t, 10*time.Second, func(w *world) {
		task := w.addTask(dispatch.Task{}, ms)
		for range 16 {
			w.addWorker(5, ms, w.tasks).firstClaim = 300 * ms
		}
		for at := time.Second; at < 30*time.Second; at += 51 * ms {
			w.planJobs(at, 1, job{task: task})
		}
	})
	require.Less(t, waits[len(waits)*99/100], 5*ms)
}

// The member on shift may not have done its second read yet, and so not know the job's time.
func TestAJobWithAShortDelayStartsOnTimeInAnotherMembersShift(t *testing.T) {
	t.Parallel()
	waits := waitsOf(t, time.Second, func(w *world) {
		task := w.addTask(dispatch.Task{}, ms)
		for range 3 {
			w.addWorker(5, ms, w.tasks)
		}
		w.plan(100)
		for i := range 100 {
			delay := time.Duration(i+1) * 10 * ms
			w.after(time.Duration(i+1)*2*time.Second, func() { w.enqueue([]*job{{task: task}}, delay, ms/2, nil) })
		}
	})
	require.Less(t, waits[len(waits)-1], 10*ms)
}

// Producers with Notify: Never, plain INSERTs and replication send no notification. The handlers are short, so the worker is idle
// between two jobs.
func TestAStreamOfJobsWithoutNotificationsDoesNotWaitForTheFallbackPoll(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ gap, median time.Duration }{
		{gap: 3 * time.Second, median: time.Second},
		{gap: time.Second, median: 400 * ms},
		{gap: 200 * ms, median: 100 * ms},
	} {
		waits := waitsOf(t, 40*time.Second, func(w *world) {
			task := w.addTask(dispatch.Task{}, 5*ms)
			w.addWorker(32, ms, w.tasks)
			for at := time.Second; at < 40*time.Second+200*c.gap; at += seconds(w.random.ExpFloat64() * c.gap.Seconds()) {
				w.planJobs(at, 1, job{task: task, silent: true})
			}
		})
		require.Less(t, waits[len(waits)/2], c.median, "%+v", c)
	}
}

// A claim tries the lanes with a higher priority in passing, so their jobs do not wait for a poll.
func TestAnUrgentLaneJoinsTheNextClaimOfABacklog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		task := w.addTask(dispatch.Task{LanePriorities: map[string]int{"urgent": 1}}, 10*ms)
		w.addWorker(8, ms, w.tasks)
		w.planJobs(0, 3000, job{task: task})
		for at := time.Second; at < 3*time.Second; at += 47 * ms {
			w.planJobs(at, 1, job{task: task, lane: "urgent"})
		}
		w.run()
		var waits []time.Duration
		for _, c := range w.claimed {
			if c.job.lane == "urgent" {
				waits = append(waits, c.at.Sub(c.job.runAt))
			}
		}
		slices.Sort(waits)
		t.Log("median", waits[len(waits)/2])
		require.Less(t, waits[len(waits)/2], 5*ms)
	})
}
