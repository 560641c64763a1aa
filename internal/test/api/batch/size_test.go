package batch_test

// How many jobs a call gets, and when it begins.

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

func inLanes(lanes int) func(int) *rebase.EnqueueOptions {
	return func(n int) *rebase.EnqueueOptions {
		if lanes == 0 {
			return nil
		}
		return &rebase.EnqueueOptions{Lane: fmt.Sprint(n % lanes)}
	}
}

func TestABatchTakesOneSlot(t *testing.T) {
	t.Parallel()
	f := setUp(t, 2000)
	end := make(chan struct{})
	w := f.worker(nil, &rebase.BatchOptions{Size: 500}, func(context.Context, batch) error {
		<-end
		return nil
	})
	w.Register("other", harness.Succeed, nil)
	f.Start(w)
	f.await(`status = 'running'`, 2000)
	f.Ends(f.Enqueue("other", nil), rebase.StatusSucceeded)
	close(end)
	f.await(`status = 'succeeded' and attempts = 1 and runs = 1`, 2001)
	require.Equal(t, []int{500, 500, 500, 500}, f.sizes())
}

func TestBatchesAreFullInABacklog(t *testing.T) {
	t.Parallel()
	const size, jobs = 500, 20_000
	for _, c := range []struct{ lanes, workers, laneConcurrency int }{{0, 1, 0}, {0, 3, 0}, {300, 1, 0}, {300, 1, 1000}, {1000, 3, 0}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			pgtest.InCheck(t)
			if c.workers == 1 && c.laneConcurrency == 0 {
				pgtest.InLong(t) // the cases with three workers include these
			}
			f := setUp(t, 0)
			f.enqueue(jobs, inLanes(c.lanes))
			for range c.workers {
				f.Start(f.worker(nil, &rebase.BatchOptions{Size: size, LaneConcurrency: c.laneConcurrency}, func(context.Context, batch) error {
					harness.Pause(50 * time.Millisecond)
					return nil
				}))
			}
			f.await(unfinished, 0)
			require.Equal(t, jobs, f.Count(`status = 'succeeded' and attempts = 1`))
			// Near its end, the backlog has less than all slots could take, and some lanes are empty.
			inBacklog := f.sizes()[:jobs/size/2]
			require.Equal(t, size, slices.Min(inBacklog), "%v", f.sizes())
		})
	}
}

func TestLanesThatDoNotDivideTheSizeFillABatch(t *testing.T) {
	t.Parallel()
	for _, laneConcurrency := range []int{0, 100} {
		f := setUp(t, 0)
		f.enqueue(240, inLanes(60))
		f.runOnce(f.worker(nil, &rebase.BatchOptions{Concurrency: 1, LaneConcurrency: laneConcurrency}, succeed))
		require.Equal(t, 100, f.sizes()[0])
	}
}

func TestLaneConcurrencyCountsJobs(t *testing.T) {
	t.Parallel()
	f := setUp(t, 0)
	f.enqueue(300, inLanes(50))
	f.Start(f.worker(nil, &rebase.BatchOptions{LaneConcurrency: 2}, func(context.Context, batch) error {
		if n := f.Count(`status = 'running' and lane = '7'`); n > 2 {
			return fmt.Errorf("%d jobs of a lane are running", n)
		}
		return nil
	}))
	f.await(`status = 'succeeded' and attempts = 1`, 300)
	require.Equal(t, 100, slices.Max(f.sizes()))
}

func TestAClaimWithALimitKeepsOnlyItsBudgetOfLargeJobs(t *testing.T) {
	t.Parallel()
	const Large rebase.Task[string] = "large"
	for name, c := range map[string]struct {
		options  rebase.TaskOptions
		repeated bool // the first claim gives jobs back
	}{
		"no limit":        {repeated: true},
		"LaneConcurrency": {options: rebase.TaskOptions{LaneConcurrency: 1000}, repeated: true},
		// A job that is given back would use a second token, and there is none.
		"Rate": {options: rebase.TaskOptions{Rate: rebase.Rate{Jobs: 60, Per: 24 * time.Hour, Burst: 60}}},
	} {
		t.Run(name, func(t *testing.T) {
			pgtest.InCheck(t)
			r := harness.NewRig(t)
			item := Large.Item(strings.Repeat("x", 500_000), &rebase.EnqueueOptions{Lane: "a"})
			for range 60 {
				_, err := r.Q.EnqueueMany(t.Context(), []rebase.Item{item})
				require.NoError(t, err)
			}
			c.options.Concurrency = 1
			w := r.Worker(nil)
			sizes, end := make(chan int, 60), make(chan struct{})
			Large.HandleBatch(w, func(_ context.Context, b rebase.Batch[string]) error {
				sizes <- len(b)
				<-end
				return nil
			}, &rebase.BatchOptions{TaskOptions: c.options})
			r.Start(w)
			require.Equal(t, 8, harness.Await(t, sizes), "4 MiB")
			kept := 0
			for _, claim := range dispatch.Claims(bridge.CurrentRun(w).Dispatcher) {
				for i := range claim.Attempts {
					if !claim.Attempts[i].Surplus {
						kept++
					}
				}
			}
			require.Less(t, kept, 40, "16 MiB")
			close(end)
			r.Until(func() bool { return r.Count(`status = 'succeeded' and attempts = 1`) == 60 }, "all jobs have succeeded")
			require.Equal(t, c.repeated, r.Count(`runs > 1`) > 0)
		})
	}
}

func TestJobsCollectInTheTableDuringTheInterval(t *testing.T) {
	t.Parallel()
	f := setUp(t, 3)
	w := f.worker(nil, &rebase.BatchOptions{Interval: time.Minute}, succeed)
	w.Register("other", harness.Succeed, nil)
	f.Start(w)
	f.await(`status = 'succeeded'`, 3)
	for n := range 10 {
		f.EnqueueIndex(n, nil)
		f.Ends(f.Enqueue("other", nil), rebase.StatusSucceeded) // the worker has had its chance
	}
	require.Equal(t, 10, f.Count(`status = 'pending' and runs = 0`))
	dispatch.HastenRests(bridge.CurrentRun(w).Dispatcher)
	f.await(unfinished, 0)
	require.Equal(t, []int{3, 10}, f.sizes())
}

func TestABacklogDoesNotWaitForTheInterval(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	for _, c := range []struct{ jobs, lanes int }{{1050, 0}, {1050, 70}, {4500, 4500}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			t.Parallel()
			f := setUp(t, 0)
			f.enqueue(c.jobs, inLanes(c.lanes))
			f.Start(f.worker(nil, &rebase.BatchOptions{Interval: time.Minute, Size: 300, Concurrency: 1}, succeed))
			f.await(unfinished, 0)
		})
	}
}

func TestRunOnceIgnoresTheInterval(t *testing.T) {
	t.Parallel()
	f := setUp(t, 1)
	f.runOnce(f.worker(nil, &rebase.BatchOptions{Interval: time.Minute}, func(ctx context.Context, b batch) error {
		if b[0].Payload > 0 {
			return nil
		}
		_, err := Index.Enqueue(ctx, f.Q, 1, nil)
		return err
	}))
	require.Equal(t, 2, f.Count(`status = 'succeeded' and finished_at < created_at + '30 s'`))
}
