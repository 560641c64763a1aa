package claimer_test

// What follows from the reason why a claim has stopped: the turns of lanes, the next claim, and the end of RunOnce.

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func inLane(name string) *rebase.EnqueueOptions { return &rebase.EnqueueOptions{Lane: name} }

func TestLanesTakeTurnsUnderALimit(t *testing.T) {
	t.Parallel()
	for name, l := range map[string]rebase.Limits{
		"rate": {Task: "t", Rate: rebase.Rate{Jobs: 200, Burst: 1}}, "slots": {Task: "t", Slots: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			require.NoError(t, r.Q.SetLimits(t.Context(), l))
			lanes := []string{"", "a", "b"}
			for _, lane := range lanes {
				r.EnqueueMany("t", 5, inLane(lane))
			}
			require.Equal(t, 15, r.Once("t", nil, harness.Succeed))
			for turn := range slices.Chunk(harness.List[string](r, `select lane from rebase.jobs order by started_at`), 3) {
				require.ElementsMatch(t, lanes, turn)
			}
		})
	}
}

// The worker also rechecks a limit after 50 ms, and needs that timer for slots that become free without a notification. A stall
// lets the timer overtake the end of a job, so the test tolerates that for half of the jobs. Package planner tests the exact rule.
func TestTheEndOfAJobRefillsTheSlotOfALimit(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, lane := range []string{"", "a"} {
		r := harness.NewRig(t)
		require.NoError(t, r.Q.SetLimits(t.Context(), rebase.Limits{Task: "t", Lane: lane, Slots: 1}))
		r.EnqueueMany("t", 20, inLane("a"))
		w := r.Worker(nil)
		w.Register("t", func(context.Context, *rebase.Job) error { harness.Pause(10 * time.Millisecond); return nil }, nil)
		r.Start(w)
		r.Until(func() bool { return r.Count(`status = 'succeeded'`) == 20 }, "all run")
		require.Less(t, bridge.CurrentRun(w).Claimer.Rescues(), 10, "lane %q", lane)
	}
}

// The worker may give its only slot to another task, so a worker that sleeps must learn that the lane has room.
func TestAFullWorkerOffersTheSlotOfALimitToOthers(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.EnqueueMany("t", 2, inLane("a"))
	s := harness.NewStepper(t, r.Pool, &rebase.TaskOptions{LaneConcurrency: 1}, "t")
	holds, err := s.IdleClaim("t", 1)
	require.NoError(t, err)
	other := r.Listen("t")
	s.Begin(holds[0])
	s.Finish(holds[0], nil)
	require.NoError(t, s.Record())
	require.Equal(t, []string{"t:t"}, r.Heard(other))
}

func TestRunOnceWaitsForTokensOnlyWhileAJobNeedsThem(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(nil)
	w.Register("idle", harness.Succeed, nil)
	w.Register("quick", harness.Succeed, &rebase.TaskOptions{Rate: rebase.Rate{Jobs: 10}})
	w.Register("daily", harness.Succeed, &rebase.TaskOptions{Rate: rebase.Rate{Jobs: 1, Per: day}})
	r.EnqueueMany("quick", 4, nil)
	r.Enqueue("daily", inLane("a"))
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	n, err := w.RunOnce(ctx)
	require.NoError(t, err)
	require.NoError(t, ctx.Err())
	require.Equal(t, 5, n)
}

func TestARefusedJobKeepsItsPlaceInTheLane(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ids := r.EnqueueMany("t", 20, inLane("a"))
	began := make(chan int64, 21)
	var refused atomic.Bool
	r.Handle("t", &rebase.WorkerOptions{Concurrency: 1}, func(_ context.Context, job *rebase.Job) error {
		began <- job.ID
		if refused.CompareAndSwap(false, true) {
			return rebase.RateLimited(time.Hour, nil)
		}
		return nil
	})
	require.Equal(t, ids[0], harness.Await(t, began))
	r.Until(func() bool { return r.Count(`status = 'pending'`) == 20 }, "the lane is on hold")
	r.Exec(`update rebase.limits set held_until = now() + interval '50 ms'`)
	r.Q.Wake()
	require.Equal(t, ids[0], harness.Await(t, began))
}

// The test takes the steps of the worker itself, so no job is given back because it has waited too long.
func TestJobsThatWereClaimedAheadAreGivenBackAfterAPause(t *testing.T) {
	t.Parallel()
	for name, pause := range map[string]func(*rebase.Queue) error{
		"task": func(q *rebase.Queue) error { return q.PauseTask(t.Context(), "t") },
		"lane": func(q *rebase.Queue) error {
			return q.PauseLane(t.Context(), "t", "a")
		},
	} {
		r := harness.NewRig(t)
		r.EnqueueMany("t", 50, inLane("a"))
		s := harness.NewStepper(t, r.Pool, nil, "t")
		holds, err := s.IdleClaim("t", 50)
		require.NoError(t, err)
		require.Len(t, holds, 50)
		conn := r.Listen()
		require.NoError(t, pause(r.Elsewhere(rebase.Gated)))
		for _, payload := range r.Heard(conn) {
			s.Listener.Hear(payload)
		}
		require.NoError(t, s.Record())
		require.Equal(t, 50, r.Count(`status = 'pending' and attempts = 0`), name)
	}
}

// With long jobs, the slot after the next one may be minutes away.
func TestAJobInANewLaneGetsTheNextFreeSlot(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.EnqueueMany("t", 500, inLane("bulk"))
	began, enqueued := make(chan string, 501), make(chan struct{})
	r.Handle("t", &rebase.WorkerOptions{Concurrency: 1}, func(_ context.Context, job *rebase.Job) error {
		began <- job.Lane
		<-enqueued
		harness.Pause(250 * time.Millisecond) // a long job
		return nil
	})
	require.Equal(t, "bulk", harness.Await(t, began))
	r.Enqueue("t", inLane("urgent"))
	close(enqueued)
	require.Equal(t, "urgent", harness.Await(t, began))
}

// A poll reads a limited number of lanes in one statement.
func TestAJobIsFoundAfterThousandsOfPausedLanes(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	last := barren(r, "t", 4500)
	r.Exec(`update rebase.jobs set run_at = now()`)
	r.Exec(`insert into rebase.limits (task, lane, paused) select task, lane, true from rebase.jobs where lane <> $1`, last)
	require.Equal(t, 1, r.Once("t", nil, harness.Succeed))
}
