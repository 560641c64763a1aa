package simulation_test

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// A service has many tasks of uneven use, and jobs that arrive one by one at random times.
type service struct {
	tasks, workers int
	perSecond      float64
	laneSlots      int     // if not 0, the LaneConcurrency of each task, whose jobs are then in 100 lanes
	headroom       float64 // if not 0, each task has a Rate of that many times its own load
	burst          int     // of that rate; if 0, the default
}

// A bill is what a service costs for each job.
type bill struct {
	rounds, lookups float64
	start           time.Duration // the median time until a job starts
}

// loadOf returns the jobs of the ith task in a second. run chooses a task by the product of two random numbers.
func (s service) loadOf(i int) float64 {
	shareOfFirst := func(n int) float64 {
		x := max(float64(n)/float64(s.tasks), math.SmallestNonzeroFloat64)
		return x - x*math.Log(x)
	}
	return s.perSecond * (shareOfFirst(i+1) - shareOfFirst(i))
}

func (s service) run(t *testing.T) (b bill) {
	const jobs = 400
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		for i := range s.tasks {
			rate := s.headroom * s.loadOf(i)
			w.addTask(dispatch.Task{LaneLimit: s.laneSlots, Rate: rate, Burst: cmp.Or(s.burst, max(int(rate/10), 1))}, 20*ms)
		}
		for range s.workers {
			w.addWorker(32, ms, w.tasks)
		}
		at := time.Second
		w.after(at, func() { w.cost = cost{rounds: map[string]int{}} }) // the workers have fallen asleep
		w.plan(jobs)
		for range jobs {
			at += seconds(w.random.ExpFloat64() / s.perSecond)
			uneven := w.random.Float64() * w.random.Float64()
			j := &job{task: w.tasks[int(uneven*float64(s.tasks))]}
			if s.laneSlots > 0 {
				j.lane = strconv.Itoa(w.random.IntN(100))
			}
			w.after(at, func() { w.enqueue([]*job{j}, 0, ms/2, nil) })
		}
		w.run()
		slices.Sort(w.waits)
		b = bill{rounds: float64(w.cost.allRounds()) / jobs, lookups: float64(w.cost.lookups) / jobs, start: w.waits[len(w.waits)/2]}
		t.Logf("%+v: %+v, round trips of %d jobs: %v, notifications: %d", s, b, jobs, w.cost.rounds, w.cost.notifications)
	})
	return b
}

// The cost follows the jobs, and not the tasks or the workers.
func TestASingleJobCostsAboutOneRoundTrip(t *testing.T) {
	t.Parallel()
	for s, most := range map[service]bill{
		{tasks: 50, workers: 3, perSecond: 5}:    {rounds: 2.45, lookups: 4, start: 3 * ms},
		{tasks: 50, workers: 12, perSecond: 5}:   {rounds: 3.1, lookups: 14, start: 3 * ms},
		{tasks: 50, workers: 3, perSecond: 100}:  {rounds: 0.8, lookups: 0.2, start: 15 * ms},
		{tasks: 50, workers: 12, perSecond: 100}: {rounds: 0.85, lookups: 0.2, start: 15 * ms},
		{tasks: 200, workers: 3, perSecond: 100}: {rounds: 0.8, lookups: 0.2, start: 15 * ms},
		{tasks: 1, workers: 1, perSecond: 100}:   {rounds: 0.8, lookups: 0.2, start: 15 * ms},
		{tasks: 50, workers: 3, perSecond: 500}:  {rounds: 0.25, lookups: 0.2, start: 15 * ms},

		{tasks: 50, workers: 3, perSecond: 5, laneSlots: 4}:   {rounds: 2.45, lookups: 4, start: 3 * ms},
		{tasks: 50, workers: 3, perSecond: 100, laneSlots: 4}: {rounds: 1, lookups: 0.2, start: 15 * ms},

		{tasks: 50, workers: 3, perSecond: 5, headroom: 5, burst: 10}:   {rounds: 2.45, lookups: 4, start: 3 * ms},
		{tasks: 50, workers: 3, perSecond: 100, headroom: 5, burst: 10}: {rounds: 0.8, lookups: 0.2, start: 15 * ms},
		{tasks: 50, workers: 3, perSecond: 100, headroom: 5}:            {rounds: 1.1, lookups: 0.4, start: 15 * ms}, // the default burst is often empty
	} {
		b := s.run(t)
		require.LessOrEqual(t, b.rounds, most.rounds, "%+v", s)
		require.LessOrEqual(t, b.lookups, most.lookups, "%+v", s)
		require.LessOrEqual(t, b.start, most.start, "%+v", s)
	}
}
