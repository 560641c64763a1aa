package batch_test

// Guarantee 14 for batches, whose claims take tokens in portions.

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestABacklogWithARateRunsInFullBatchesOverThreeWorkers(t *testing.T) {
	t.Parallel()
	const jobs, size, perSecond = 3000, 100, 1000
	for name, options := range map[string]rebase.TaskOptions{
		"Rate":     {Rate: rebase.Rate{Jobs: perSecond}},
		"LaneRate": {LaneRate: rebase.Rate{Jobs: perSecond}},
	} {
		t.Run(name, func(t *testing.T) {
			pgtest.InCheck(t)
			t.Parallel()
			f := setUp(t, 0)
			f.enqueue(jobs, inLanes(1))
			for range 3 {
				f.Start(f.worker(nil, &rebase.BatchOptions{TaskOptions: options}, succeed))
			}
			f.await(unfinished, 0)
			require.GreaterOrEqual(t, jobs/len(f.sizes()), size*9/10, "%v", f.sizes())
			require.LessOrEqual(t, f.Surplus(perSecond), perSecond/10+size+0.1)
			t.Log(f.sizes())
		})
	}
}

// The worker without batches has a smaller bucket, and must not refill that of the other one.
func TestARateHoldsWhileADeployChangesATaskToBatches(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	const perSecond = 200
	f := setUp(t, 400)
	options := rebase.TaskOptions{Rate: rebase.Rate{Jobs: perSecond}}
	plain := f.Worker(nil)
	Index.Handle(plain, func(context.Context, *rebase.Job, int) error { return nil }, &options)
	f.Start(f.worker(nil, &rebase.BatchOptions{Size: 50, TaskOptions: options}, succeed))
	f.Start(plain)
	f.await(unfinished, 0)
	require.LessOrEqual(t, f.Surplus(perSecond), perSecond/10+50.1)
}

// slowRate has a burst of 1, and a reserve of 10. Its tokens arrive after a second each.
var slowRate = rebase.Rate{Jobs: 60, Per: time.Minute}

func TestATrickleDoesNotWaitForTokens(t *testing.T) {
	t.Parallel()
	f := setUp(t, 0)
	f.Start(f.worker(nil, &rebase.BatchOptions{Size: 5, Rate: slowRate}, succeed))
	for n := range 2 {
		f.Ends(f.EnqueueIndex(n, nil).ID, rebase.StatusSucceeded)
	}
	// The bucket had six tokens. If the second job had waited for one, the bucket would have its burst only later.
	require.True(t, harness.Ask[bool](f.Rig, `select full_at < (select max(started_at) from rebase.jobs) - interval '2 s' from rebase.buckets`))
}

func TestADailyQuotaIsUsedUp(t *testing.T) {
	t.Parallel()
	f := setUp(t, 400)
	f.Start(f.worker(nil, &rebase.BatchOptions{Rate: rebase.Rate{Jobs: 500, Per: 24 * time.Hour, Burst: 250}}, succeed))
	f.await(`status = 'succeeded'`, 250)
	require.Equal(t, 150, f.Count(`runs = 0`))
}

func TestTheDefaultBurstGrowsByABatchWithinItsLimits(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		rate        rebase.Rate
		size, burst int
	}{
		"by Size":                      {rebase.Rate{Jobs: 600, Per: time.Minute}, 20, 21},
		"by the jobs of ten seconds":   {rebase.Rate{Jobs: 60, Per: time.Minute}, 100, 11},
		"up to Jobs":                   {rebase.Rate{Jobs: 14}, 100, 14},
		"not at all for a daily quota": {rebase.Rate{Jobs: 500, Per: 24 * time.Hour}, 100, 1},
		"not at all with a Burst":      {rebase.Rate{Jobs: 600, Per: time.Minute, Burst: 3}, 100, 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := setUp(t, 0)
			f.blocked(&rebase.BatchOptions{Size: c.size, Rate: c.rate})
			require.Equal(t, c.burst, harness.Ask[int](f.Rig,
				`select (limits #>> '{index,burst}')::int + coalesce((limits #>> '{index,reserve}')::int, 0) from rebase.workers`))
		})
	}
}

func TestTheDefaultBurstOfALaneGrowsByItsOwnRate(t *testing.T) {
	t.Parallel()
	f := setUp(t, 0)
	f.blocked(&rebase.BatchOptions{Rate: rebase.Rate{Jobs: 600, Per: time.Minute}, LaneRate: slowRate})
	require.Equal(t, 11, harness.Ask[int](f.Rig,
		`select (limits #>> '{index,lane_burst}')::int + coalesce((limits #>> '{index,lane_reserve}')::int, 0) from rebase.workers`))
}

func TestTheBurstOfAnOperatorDoesNotGrowByABatch(t *testing.T) {
	t.Parallel()
	for name, lane := range map[string]string{"task": "", "lane": "0"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := setUp(t, 0)
			f.enqueue(20, inLanes(1))
			limits := rebase.Limits{Task: string(Index), Lane: lane, Rate: rebase.Rate{Jobs: 3, Per: 24 * time.Hour, Burst: 3}}
			require.NoError(t, f.Q.SetLimits(t.Context(), limits))
			f.blocked(&rebase.BatchOptions{Rate: slowRate, LaneRate: slowRate})
			f.Until(func() bool { return f.Count(`runs > 0`) >= 3 }, "the burst has started")
			require.Equal(t, 3, f.Count(`runs > 0`))
		})
	}
}

func TestExplainNamesTheRateWhileTokensCollectForABatch(t *testing.T) {
	t.Parallel()
	f := setUp(t, 0)
	w := f.blocked(&rebase.BatchOptions{Rate: slowRate})
	f.RenewUntil(w, func() bool { return f.stats().Workers == 1 }, "the worker is alive")
	f.Exec(`insert into rebase.buckets values ('index', now())`) // one token of ten
	x := f.Explain(f.EnqueueIndex(0, nil).ID)
	require.Equal(t, rebase.ReasonRateLimited, x.Reason, x.String())
}
