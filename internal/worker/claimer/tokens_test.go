package claimer_test

// A claim takes the token of a rate, and nothing returns it. So a worker claims such a job only for a free slot.

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// waysToRate are the ways to give the lane "a" of the task "rated" one token an hour.
var waysToRate = map[string]struct {
	options *rebase.TaskOptions
	limits  rebase.Limits
}{
	"Rate":      {options: &rebase.TaskOptions{Rate: hourly}},
	"LaneRate":  {options: &rebase.TaskOptions{LaneRate: hourly}},
	"SetLimits": {limits: rebase.Limits{Task: "rated", Rate: hourly}},
}

// Guarantee 14. The short task earns the worker room to claim ahead.
func TestAWorkerWithoutAFreeSlotTakesNoToken(t *testing.T) {
	t.Parallel()
	for name, way := range waysToRate {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			if way.options == nil {
				require.NoError(t, r.Q.SetLimits(t.Context(), way.limits))
			}
			began, release := make(chan struct{}, 5), make(chan struct{})
			w := r.Worker(nil)
			w.Register("short", harness.Succeed, nil)
			w.Register("rated", harness.Succeed, way.options)
			w.Register("long", func(ctx context.Context, _ *rebase.Job) error {
				began <- struct{}{}
				select {
				case <-release:
				case <-ctx.Done():
				}
				return nil
			}, nil)
			r.Start(w)
			r.EnqueueMany("long", 5, nil)
			for range 5 {
				harness.Await(t, began)
			}
			id := r.Enqueue("rated", inLane("a"))
			d := bridge.CurrentRun(w).Dispatcher
			d.Lock()
			dispatch.SetMean(d.Task("short"), time.Microsecond)
			d.Alarm.EndWait()
			d.Unlock()
			r.Q.Wake()
			r.Until(func() bool {
				d.Lock()
				defer d.Unlock()
				return d.Alarm.AwaitsRoom() || d.Counts.Claimed > 5
			}, "the worker has seen the job")
			require.Zero(t, r.Count("task = 'rated' and runs > 0"), "claimed without a slot")
			close(release)
			r.Ends(id, rebase.StatusSucceeded)
		})
	}
}

// Jobs that are claimed ahead take each slot that becomes free.
func TestABacklogOfShortJobsLeavesSlotsToATaskWithARate(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	var done atomic.Int64
	w := r.Worker(nil)
	w.Register("short", func(context.Context, *rebase.Job) error {
		done.Add(1)
		return rebase.Snooze(0) // the backlog never ends
	}, nil)
	w.Register("rated", harness.Succeed, &rebase.TaskOptions{Rate: rebase.Rate{Jobs: 1000}})
	r.EnqueueMany("short", 5000, nil)
	r.Start(w)
	r.Until(func() bool { return done.Load() > 100 }, "the worker claims ahead")
	r.EnqueueMany("rated", 20, nil)
	r.Until(func() bool { return r.Count("task = 'rated' and status = 'succeeded'") == 20 }, "all have run")
	require.Zero(t, r.Count("task = 'rated' and runs > 1"))
}
