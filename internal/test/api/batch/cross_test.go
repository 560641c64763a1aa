package batch_test

// This file crosses batches with each limit, rate, interval, priority and way of failing, and counts the calls.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/worker/claimer/planner"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

const (
	crossSize, crossLanes = 20, 3
	fullCalls             = 30
	// smallCalls is the allowance of each worker in a pass over the backlog: one at the end of each lane, and the claim
	// with which a task with a rate measures its jobs.
	smallCalls = crossLanes + 1
	// growingCalls is the further allowance of each worker for retries: five calls of four jobs, and one claim for each
	// of three steps by which the claims grow.
	growingCalls = 5 + 3
)

// A restriction is a limit or a priority. None of them may cause further calls.
type restriction struct {
	declared rebase.TaskOptions
	set      rebase.Limits
}

var restrictions = map[string]restriction{
	"none":              {},
	"Concurrency":       {declared: rebase.TaskOptions{Concurrency: 1}},
	"ConcurrencyGroup":  {declared: rebase.TaskOptions{Concurrency: 2, ConcurrencyGroup: "g"}},
	"LaneConcurrency":   {declared: rebase.TaskOptions{LaneConcurrency: crossSize}},
	"Rate":              {declared: rebase.TaskOptions{Rate: rebase.Rate{Jobs: 600}}},
	"Rate with a Burst": {declared: rebase.TaskOptions{Rate: rebase.Rate{Jobs: 600, Burst: crossSize}}},
	"LaneRate":          {declared: rebase.TaskOptions{LaneRate: rebase.Rate{Jobs: 200}}},
	"both rates":        {declared: rebase.TaskOptions{Rate: rebase.Rate{Jobs: 600}, LaneRate: rebase.Rate{Jobs: 250}}},
	"Priority":          {declared: rebase.TaskOptions{Priority: -1}},
	"LanePriorities":    {declared: rebase.TaskOptions{LanePriorities: map[string]int{"0": 1, "1": -1}}},
	"set slots":         {set: rebase.Limits{Task: string(Index), Slots: 2 * crossSize}},
	"set rate":          {set: rebase.Limits{Task: string(Index), Rate: rebase.Rate{Jobs: 600, Burst: crossSize}}},
	"set slots of lane": {set: rebase.Limits{Task: string(Index), Lane: "0", Slots: crossSize}},
}

// A failing is the answer of each job's first call. The job succeeds in a second pass over the backlog.
type failing struct {
	answer  func(batch) error
	retries bool // the second pass consists of retries
}

var failings = map[string]failing{
	"none":     {},
	"an error": {answer: func(batch) error { return harness.ErrBoom }, retries: true},
	"each Err": {answer: func(b batch) error { return failEach(b, harness.ErrBoom) }, retries: true},
	"a panic":  {answer: func(batch) error { panic("boom") }, retries: true},
	"Snooze":   {answer: func(batch) error { return rebase.Snooze(time.Hour) }},
}

func failEach(b batch, err error) error {
	for _, j := range b {
		j.Err = err
	}
	return nil
}

// A cell is one combination.
type cell struct {
	restriction, failing string
	workers              int
	interval             time.Duration
	byLane               bool
}

// cells returns all combinations. Outside the long check, it leaves most of them out, but keeps each restriction twice:
// with one and with three workers, and once with ByLane.
func cells() (all []cell) {
	ways := slices.Sorted(maps.Keys(failings))
	for i, r := range slices.Sorted(maps.Keys(restrictions)) {
		for _, workers := range []int{1, 3} {
			ordinaryByLane := (i+workers/3)%2 == 0
			for _, byLane := range []bool{false, true} {
				var these []cell
				for _, way := range ways {
					these = append(these, cell{r, way, workers, time.Minute, byLane}, cell{r, way, workers, 0, byLane})
				}
				if harness.Long() {
					all = append(all, these...)
				} else if byLane == ordinaryByLane {
					all = append(all, these[(len(all)*3+i/2)%len(these)])
				}
			}
		}
	}
	return all
}

func TestABacklogRunsInFullBatchesWithEachLimitAndWayOfFailing(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, c := range cells() {
		t.Run(fmt.Sprintf("%s,fails:%s,workers:%d,interval:%v,ByLane:%v", c.restriction, c.failing, c.workers, c.interval, c.byLane), c.run)
	}
}

func (c cell) run(t *testing.T) {
	t.Parallel()
	const jobs = fullCalls * crossSize
	limits, fails := restrictions[c.restriction], failings[c.failing]
	f := setUp(t, 0)
	f.enqueue(jobs, inLanes(crossLanes))
	if limits.set.Task != "" {
		require.NoError(t, f.Q.SetLimits(t.Context(), limits.set))
	}
	options := &rebase.BatchOptions{Size: crossSize, Interval: c.interval, ByLane: c.byLane, TaskOptions: limits.declared}
	var workers []*rebase.Worker
	for range c.workers {
		w := f.worker(&rebase.WorkerOptions{Backoff: harness.At(time.Hour)}, options, func(_ context.Context, b batch) error {
			if fails.answer != nil && f.inFirstPass() {
				return fails.answer(b)
			}
			return nil
		})
		w.Register("other", harness.Succeed, nil)
		workers = append(workers, w)
		f.Start(w)
	}
	most := fullCalls + c.workers*smallCalls
	if fails.answer != nil {
		f.await(`run_at > now() + '30 min'`, jobs)
		require.LessOrEqual(t, len(f.sizes()), most, "first pass: %v", f.sizes())
		most += len(f.sizes())
		if fails.retries {
			most += c.workers * growingCalls
		}
		f.nextPass()
		for _, w := range workers {
			run := bridge.CurrentRun(w)
			// A change of the limits ends the rests of single lanes.
			run.Claimer.Inform(func(p *planner.Planner, now time.Time) { p.LimitsChanged(string(Index), now) })
			dispatch.HastenRests(run.Dispatcher)
		}
	}
	f.await(`status = 'succeeded'`, jobs)
	require.LessOrEqual(t, len(f.sizes()), most, "%v", f.sizes())
	t.Logf("%d calls, and at most %d are expected", len(f.sizes()), most)
	f.requireSorted()
	if c.byLane {
		f.requireOneLaneInEachCall()
	}
}
