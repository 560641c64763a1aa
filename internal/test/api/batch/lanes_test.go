package batch_test

// ByLane, and lanes at their limits.

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestByLaneNeedsOneCallForEachSmallLane(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ lanes, workers, laneConcurrency int }{{40, 1, 0}, {1000, 1, 0}, {1000, 3, 0}, {1000, 3, 100}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			if c.lanes > 40 {
				pgtest.InCheck(t)
			}
			if c.workers > 1 && c.laneConcurrency == 0 {
				pgtest.InLong(t)
			}
			t.Parallel()
			f := setUp(t, 0)
			f.enqueue(10*c.lanes, inLanes(c.lanes))
			for range c.workers {
				f.Start(f.worker(nil, &rebase.BatchOptions{ByLane: true, LaneConcurrency: c.laneConcurrency}, succeed))
			}
			f.await(unfinished, 0)
			require.LessOrEqual(t, len(f.sizes()), c.lanes*105/100)
			require.Zero(t, f.Count(`runs > 1`), "no claim has taken more lanes than it had slots")
			f.requireOneLaneInEachCall()
			t.Log(len(f.sizes()), "calls")
		})
	}
}

// stepped starts a worker with one slot. Each call ends when the test has received its lane.
func (f *fixture) stepped(opts *rebase.BatchOptions) <-chan string {
	lanes := make(chan string)
	f.Start(f.worker(&rebase.WorkerOptions{Concurrency: 1}, opts, func(_ context.Context, b batch) error {
		select {
		case lanes <- b[0].Job.Lane:
		case <-f.T.Context().Done():
		}
		return nil
	}))
	return lanes
}

func TestLanesTakeTurnsByCallsAndANewOneDoesNotWaitBehindAFlood(t *testing.T) {
	t.Parallel()
	f := setUp(t, 0)
	f.enqueue(1000, inLanes(2))
	calls := f.stepped(&rebase.BatchOptions{Size: 5, ByLane: true})
	for _, lane := range []string{"0", "1", "0", "1"} {
		require.Equal(t, lane, harness.Await(t, calls))
	}
	// A poll during the enqueue could miss the lane, and the next one from the heads has no fixed time.
	f.Until(func() bool { return len(f.sizes()) == 5 }, "the next call has the slot")
	id := f.EnqueueIndex(0, &rebase.EnqueueOptions{Lane: "new"}).ID
	f.Until(func() bool { return f.Count(`id = $1 and created_at < now() - interval '100 ms'`, id) == 1 }, "the worker's lanes are old")
	var next []string
	for range 4 { // the call that runs, one of each old lane, and that of the new lane
		next = append(next, harness.Await(t, calls))
	}
	require.Contains(t, next, "new")
}

func TestByLaneGivesALaneAllFreeSlots(t *testing.T) {
	t.Parallel()
	f := setUp(t, 0)
	f.enqueue(1000, inLanes(2))
	f.blocked(&rebase.BatchOptions{ByLane: true})
	f.Until(func() bool { return len(f.sizes()) == 5 }, "all slots have a call")
	require.Equal(t, slices.Repeat([]int{100}, 5), f.sizes())
	f.requireOneLaneInEachCall()
}

func TestASmallCallDoesNotSplitTheSlotsOfItsLane(t *testing.T) {
	t.Parallel()
	f := setUp(t, 0)
	f.enqueue(3, inLanes(1))
	end := make(chan struct{})
	w := f.worker(nil, &rebase.BatchOptions{Size: 10, ByLane: true, LaneConcurrency: 10}, func(_ context.Context, b batch) error {
		if b[0].Job.Lane == "0" {
			<-end
		}
		return nil
	})
	f.Start(w)
	f.await(`status = 'running'`, 3)
	f.enqueue(20, inLanes(1))
	f.Ends(f.EnqueueIndex(0, &rebase.EnqueueOptions{Lane: "1"}).ID, rebase.StatusSucceeded) // the worker has had its chance
	close(end)
	f.await(unfinished, 0)
	require.Equal(t, []int{3, 1, 10, 10}, f.sizes())
}

func TestSmallLanesBeginOneIntervalForTheTask(t *testing.T) {
	t.Parallel()
	f := setUp(t, 0)
	f.enqueue(6, inLanes(3))
	w := f.worker(nil, &rebase.BatchOptions{ByLane: true, Interval: time.Minute, Concurrency: 1}, succeed)
	w.Register("other", harness.Succeed, nil)
	f.Start(w)
	f.await(`status = 'succeeded'`, 6)
	f.enqueue(4, inLanes(4))
	f.Ends(f.Enqueue("other", nil), rebase.StatusSucceeded) // the worker has had its chance
	require.Equal(t, 4, f.Count(`status = 'pending' and runs = 0`))
}

func TestALaneAtItsLimitBeginsNoInterval(t *testing.T) {
	t.Parallel()
	for name, options := range map[string]rebase.TaskOptions{
		"LaneRate":        {LaneRate: rebase.Rate{Jobs: 200, Burst: 10}},
		"LaneConcurrency": {LaneConcurrency: 10},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := setUp(t, 0)
			f.enqueue(100, inLanes(1))
			f.Start(f.worker(nil, &rebase.BatchOptions{Interval: time.Minute, TaskOptions: options}, func(_ context.Context, b batch) error {
				if blocksLane := len(b) == options.LaneConcurrency && b[0].Payload < 50; blocksLane {
					// A claim takes the last job of another lane in the meantime.
					other := f.EnqueueIndex(0, &rebase.EnqueueOptions{Lane: fmt.Sprint("after ", b[0].Payload)})
					f.Ends(other.ID, rebase.StatusSucceeded)
				}
				return nil
			}))
			f.await(`status = 'succeeded' and attempts = 1 and lane = '0'`, 100)
			require.Zero(t, f.Count(`finished_at > created_at + '50 s'`))
		})
	}
}

func TestTheBacklogOfOneLaneDoesNotEndTheIntervalOfTheOthers(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	for name, options := range map[string]rebase.BatchOptions{
		"LaneRate":        {LaneRate: rebase.Rate{Jobs: 10, Per: time.Hour, Burst: 10}},
		"LaneConcurrency": {LaneConcurrency: 10},
		"ByLane":          {ByLane: true, LaneRate: rebase.Rate{Jobs: 10, Per: time.Hour, Burst: 10}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := setUp(t, 0)
			f.enqueue(100, inLanes(1))
			options.Interval = time.Minute
			f.Start(f.worker(nil, &options, func(_ context.Context, b batch) error {
				if b[0].Job.Lane == "0" {
					<-t.Context().Done()
				}
				return nil
			}))
			f.await(`status = 'running'`, 10)
			in := func(lane string) int64 { return f.EnqueueIndex(0, &rebase.EnqueueOptions{Lane: lane}).ID }
			f.Ends(in("trickle"), rebase.StatusSucceeded)
			second := in("trickle")
			f.Ends(in("new"), rebase.StatusSucceeded) // the worker has had its chance
			require.Zero(t, f.Job(second).Runs)
		})
	}
}

func TestRateLimitedStopsOnlyTheLaneOfItsCall(t *testing.T) {
	t.Parallel()
	f := setUp(t, 0)
	f.enqueue(200, inLanes(2))
	f.Start(f.worker(nil, &rebase.BatchOptions{Size: 10, ByLane: true, Concurrency: 1}, func(_ context.Context, b batch) error {
		if b[0].Job.Lane == "0" {
			return rebase.RateLimited(time.Hour, harness.ErrBoom)
		}
		return nil
	}))
	f.await(`status = 'succeeded'`, 100)
	require.Len(t, f.sizes(), 11)
}
