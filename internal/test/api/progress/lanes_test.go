package progress

// Lanes of equal priority take turns. Each worker has its own order, and a claim can take several jobs of a lane.
// The rule therefore counts the claims with which one worker serves one lane while another lane waits.

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
)

// mostOvertakes allows one claim in turn, and one before the worker has learned that the task has lanes.
const mostOvertakes = 2

// discovery is the time between a busy worker's queries for new lanes. A story lets it pass when a lane begins to wait, so that
// a fast machine takes no more steps in that time than a slow one.
const discovery = 100 * time.Millisecond

type lane struct{ task, name string }

func (j *job) lane() lane { return lane{j.Task, j.Lane} }

func lanes() feature {
	return feature{
		setup:      func(w *world) { w.lanes = []string{"", "a", "b", "c"} },
		options:    func(w *world, o *rebase.EnqueueOptions) { o.Lane = pick(w, w.lanes...) },
		operations: []operation{{2, func(w *world) { backlog(w, w.task()) }}},
		check:      turns{}.check,
	}
}

// backlog fills two lanes, and then frees one slot at a time.
func backlog(w *world, task string) {
	for _, n := range []int{8, 2} {
		item := rebase.Item{Task: task, Payload: 0, Options: &rebase.EnqueueOptions{Lane: pick(w, w.lanes...)}}
		w.enqueue(slices.Repeat([]rebase.Item{item}, n)...)
	}
	for range 6 {
		w.withJob(func(j *job) bool { return j.started && j.Task == task }, func(j *job) { w.end(j, succeeds) })
	}
}

// turns contains the tokens of the claims that have overtaken a waiting lane.
type turns map[overtake][]int64

type overtake struct {
	waiting, served lane
	worker          string
}

func (t turns) check(w *world, before, after *view) {
	ready := func(j *job) bool {
		return !j.replaced && !j.parked() && slices.Equal(slices.Compact(slices.Clone(j.holds)), []rebase.Reason{rebase.ReasonSlotsBusy})
	}
	waiting := map[lane]bool{}
	for _, j := range after.where(ready) {
		if ready(before.job(j.ID)) {
			waiting[j.lane()] = true
		}
	}
	if after.count(func(j *job) bool { return ready(j) && !waiting[j.lane()] }) > 0 {
		<-time.After(discovery + rand.N(discovery/2)) // a fixed pause could end with a recheck in every play
	}
	served := after.where(func(j *job) bool { return j.claimed() && before.job(j.ID).Fence != j.Fence })
	for _, j := range served {
		delete(waiting, j.lane())
	}
	maps.DeleteFunc(t, func(o overtake, _ []int64) bool { return !waiting[o.waiting] })
	for l := range waiting {
		for _, j := range served {
			o := overtake{l, j.lane(), j.Worker}
			goesFirst := w.priority(j.lane()) > w.priority(l)
			if j.Task != l.task || goesFirst || slices.Contains(t[o], j.Fence) {
				continue
			}
			if t[o] = append(t[o], j.Fence); len(t[o]) > mostOvertakes {
				w.fail(after, "lane %q of %s has waited while %s claimed %d times from lane %q", l.name, l.task, j.Worker, len(t[o]), j.Lane)
			}
		}
	}
}
