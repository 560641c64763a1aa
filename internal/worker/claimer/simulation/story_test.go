package simulation_test

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/worker/claimer/planner"
	"github.com/rebasejobs/rebase/internal/worker/claimer/throttle"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

var (
	seeds   = flag.Uint64("seeds", 600, "the number of stories")
	oneSeed = flag.Uint64("seed", 0, "run only this story, and log each event")
)

// shareOfSeeds returns the number of stories for a test that runs one for every n seeds. It is never zero.
func shareOfSeeds(n uint64) uint64 { return max(*seeds/n, 1) }

// rareSeeds have situations that the first stories lack, such as a yield at the edge of a shift.
var rareSeeds = []uint64{1230, 1932, 3863, 3947, 5301, 6143, 8824}

// In the stories of fullSeeds, the worker on shift has no room, and has not read a new job or the time of a retry.
var fullSeeds = []uint64{1805, 2993, 4051, 4228, 6166, 8880, 9272, 15123}

const ms = time.Millisecond

// Guarantee 10, and the proof in package listener.
func TestNoDueJobWaitsForTheFallbackPollWhileASlotIsFree(t *testing.T) {
	t.Parallel()
	first, last := uint64(1), *seeds
	if *oneSeed != 0 {
		first, last = *oneSeed, *oneSeed
	}
	var all []uint64
	if *oneSeed == 0 {
		all = slices.Concat(rareSeeds, fullSeeds)
	}
	for seed := first; seed <= last; seed++ {
		all = append(all, seed)
	}
	jobs, rounds := 0, 0
	for _, seed := range all {
		var w *world
		t.Run(fmt.Sprint(seed), func(t *testing.T) { w = runStory(t, seed) })
		if w == nil { // it has failed
			continue
		}
		jobs += w.jobs
		rounds += w.cost.allRounds()
	}
	t.Logf("%d stories, %d jobs, %.2f round trips for each job", len(all), jobs, float64(rounds)/float64(jobs))
}

// Most beats of these workers are sparse.
func TestNoDueJobWaitsForTheFallbackPollAmongHundredsOfTasks(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for seed := range shareOfSeeds(20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, seed)
				for range 200 {
					w.addTask(dispatch.Task{}, ms)
				}
				w.idle, w.tasks = w.tasks, nil
				w.invent()
				w.run()
			})
		})
	}
}

// Otherwise a seed would not reproduce its fault.
func TestASeedAlwaysGivesTheSameStory(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		a, b := runStory(t, seed), runStory(t, seed)
		require.Equal(t, a.waits, b.waits, "seed %d", seed)
		require.Equal(t, a.cost, b.cost, "seed %d", seed)
	}
}

func runStory(t *testing.T, seed uint64) (w *world) {
	synctest.Test(t, func(t *testing.T) {
		w = newWorld(t, seed)
		w.verbose = seed == *oneSeed && seed != 0
		w.invent()
		w.run()
	})
	return w
}

// invent makes up the tasks, the workers and the events of a story. Many stories lack some of the features, because a worker that
// is busy with one of them would hide the faults of the others.
func (w *world) invent() {
	withLimits := w.oneIn(2)
	w.withPriorities = w.oneIn(2)
	lanes := map[*task][]string{}
	for range 1 + w.random.IntN(4) {
		t := w.inventTask(withLimits && w.oneIn(2))
		lanes[t] = []string{""}
		if t.declared.LaneLimit > 0 || t.declared.LaneRate > 0 || w.oneIn(3) {
			for i := range pick(w, 1, 3, 10) {
				lanes[t] = append(lanes[t], fmt.Sprint("l", i))
			}
		}
	}
	if w.seed%4 == 0 && !slices.Contains(rareSeeds, w.seed) {
		limits := map[string]int{"g": pick(w, 1, 2, 4), "h": pick(w, 1, 3)}
		for _, t := range w.tasks {
			t.declared.Group = pick(w, "g", "g", "g", "h", "h", "")
			t.declared.Limit = limits[t.declared.Group]
		}
	}
	if w.withBatches {
		w.inventBatches()
	}
	for i := range 1 + w.random.IntN(4) {
		tasks := w.tasks
		if i > 0 && w.oneIn(4) {
			tasks = tasks[w.random.IntN(len(tasks)):]
		}
		k := w.addWorker(pick(w, 1, 2, 5, 32), w.spread(ms/5, 10*ms), tasks)
		k.floors = w.oneIn(8)
	}

	var at time.Duration
	longestGap := pick(w, 50*ms, time.Second, 5*time.Second)
	for range 5 + w.random.IntN(25) {
		at += w.spread(ms/10, longestGap)
		t := pick(w, w.tasks...)
		switch n := w.random.IntN(24); {
		case n == 0:
			w.after(at, w.hang)
		case n == 1:
			w.after(at, func() { pick(w, w.workers...).cut(w.spread(ms/10, time.Second), w.spread(ms, 3*time.Second)) })
		case n == 2 && withLimits:
			w.after(at, func() { w.setSlots(t) })
		case n == 3: // a stream
			gap := w.spread(ms/2, 20*ms)
			for range 5 + w.random.IntN(60) {
				at += w.about(gap)
				w.inventEnqueue(at, pick(w, w.tasks...), lanes, 1)
			}
		case n == 4:
			w.inventEnqueue(at, t, lanes, 2+w.random.IntN(30))
		case n == 5:
			w.after(at, func() { w.addWorker(pick(w, 1, 5, 32), w.spread(ms/5, 10*ms), w.tasks) })
		case n == 6:
			w.after(at, w.remove)
		case n == 7 && w.oneIn(8): // jobs that cannot start
			jobs := make([]*job, planner.MostSkimmed)
			for i := range jobs {
				jobs[i] = &job{task: t, lane: pausedLane}
			}
			w.after(at, func() { w.enqueue(jobs, 0, ms, nil) })
		case n == 8:
			w.plan(1)
			w.after(at, func() { w.enqueue([]*job{{task: t, lane: pick(w, lanes[t]...), silent: true}}, 0, ms, nil) })
		default:
			w.inventEnqueue(at, t, lanes, 1)
		}
	}
	if !slices.Contains(rareSeeds, w.seed) {
		w.inventSurprises(at, lanes)
	}
}

// inventSurprises adds events that contradict what the workers have learned, at times until end.
func (w *world) inventSurprises(end time.Duration, lanes map[*task][]string) {
	sometime := func() time.Duration { return time.Duration(w.random.Int64N(int64(end))) }
	t := pick(w, w.tasks...)
	if w.oneIn(4) {
		for _, k := range w.workers {
			k.firstClaim = w.spread(50*ms, 800*ms)
		}
	}
	if w.oneIn(4) { // a burst of jobs that take far longer than the others
		for range w.random.IntN(4) {
			w.addWorker(5, w.spread(ms/5, 10*ms), w.tasks)
		}
		w.planJobs(sometime(), 5+w.random.IntN(40), job{task: t, lane: pick(w, lanes[t]...), lasts: w.spread(time.Second, 5*time.Second)})
	}
	if w.oneIn(4) { // the first job of a lane is isolated, and others arrive while it runs
		lane := pick(w, lanes[t]...)
		runs := w.spread(10*ms, time.Second)
		w.planJobs(0, 1, job{task: t, lane: lane, isolated: true, lasts: runs})
		w.planJobs(w.about(runs), 1+w.random.IntN(8), job{task: t, lane: lane, silent: w.oneIn(2)})
	}
	if w.oneIn(4) { // a machine is lost or suspended
		w.after(sometime(), func() {
			until := w.now.Add(w.spread(10*ms, 40*time.Second))
			for _, k := range w.workers[1:] {
				if !w.oneIn(4) {
					w.trace("%s hangs for %v", k.name, until.Sub(w.now))
					k.hung = loop.Max(k.hung, until)
				}
			}
		})
	}
}

// planJobs plans a short transaction with n jobs like the given one.
func (w *world) planJobs(at time.Duration, n int, like job) {
	jobs := make([]*job, n)
	for i := range jobs {
		jobs[i] = new(like)
	}
	w.plan(n)
	w.after(at, func() { w.enqueue(jobs, 0, ms/2, nil) })
}

func (w *world) inventTask(limited bool) *task {
	var declared dispatch.Task
	if w.oneIn(4) {
		declared.Limit = pick(w, 1, 2)
	}
	for limited {
		switch w.random.IntN(3) {
		case 0:
			declared.Rate = pick(w, 2.0, 20, 200)
			declared.Burst = pick(w, 1, 5)
		case 1:
			declared.LaneRate = pick(w, 2.0, 20, 200)
			declared.LaneBurst = pick(w, 1, 5)
		case 2:
			declared.LaneLimit = pick(w, 1, 2)
		}
		limited = w.oneIn(4)
	}
	if w.withPriorities {
		declared.Priority = pick(w, -1, 0, 0, 1)
		declared.LanePriorities = pick(w, nil, map[string]int{"l0": 1}, map[string]int{"": 1, "l1": -2, "l2": 3})
	}
	return w.addTask(declared, w.spread(ms/50, time.Second))
}

// inventEnqueue plans a transaction with n jobs.
func (w *world) inventEnqueue(at time.Duration, t *task, lanes map[*task][]string, n int) {
	jobs := make([]*job, n)
	for i := range jobs {
		jobs[i] = &job{task: t, lane: pick(w, lanes[t]...), isolated: w.oneIn(40)}
		if w.oneIn(10) {
			jobs[i].failures = pick(w, 1, 2)
		}
	}
	var delay time.Duration
	if w.oneIn(8) {
		delay = w.spread(ms, 10*time.Second)
	}
	lasts := w.about(ms / 2)
	if w.oneIn(6) {
		lasts = w.spread(ms, 5*time.Second)
	}
	var from *worker
	if w.oneIn(3) {
		from = pick(w, w.workers...)
	}
	w.plan(n)
	w.after(at, func() {
		w.enqueue(jobs, delay, lasts, from)
		if w.oneIn(30) {
			w.lockRow(jobs[0], lasts+w.spread(ms, 3*time.Second))
		}
	})
}

// lockRow locks a job for some time. The end of a lock sends no notification.
func (w *world) lockRow(j *job, lasts time.Duration) {
	w.trace("job %d is locked for %v", j.id, lasts)
	j.locked = true
	j.excuse += throttle.LastRecheck
	w.after(lasts, func() { j.locked = false })
}

// hang stops the process of a worker for some time. It keeps its locks and its jobs.
func (w *world) hang() {
	k := pick(w, w.workers...)
	if slices.ContainsFunc(w.workers, func(k *worker) bool { return k.hung.After(w.now) }) {
		return
	}
	lasts := w.spread(10*ms, 40*time.Second)
	w.trace("%s hangs for %v", k.name, lasts)
	k.hung = w.now.Add(lasts)
}

// remove stops a worker other than the first. If it dies, its crew is not informed. Its jobs end in both cases, which stands for the reaper.
func (w *world) remove() {
	k := pick(w, w.workers...)
	if k == w.workers[0] || !k.healthy() {
		return
	}
	w.trace("%s goes", k.name)
	k.gone = true
	if w.oneIn(2) {
		k.cut(time.Hour, 0)
	}
	k.after(0, k.d.Stop)
}

// setSlots is an operator who sets or removes a limit.
func (w *world) setSlots(t *task) {
	t.slots = pick(w, 0, 1, 3)
	w.trace("%s gets %d slots", t.name(), t.slots)
	w.notify("l:" + t.name())
}
