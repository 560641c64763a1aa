package simulation_test

import (
	"time"

	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// The limits are checked whenever a job is claimed or starts. The checks keep their own accounts, so they do not depend on the kind of
// claim, or on the counts of the dispatcher.

// A meter is a bucket that every claimed job takes a token from.
type meter struct {
	taken float64 // the tokens that are missing
	at    time.Time
}

// allows takes a token, and reports whether there was one. A rate of zero allows all jobs.
func (m *meter) allows(rate float64, burst int, now time.Time) bool {
	m.taken = max(m.taken-rate*now.Sub(m.at).Seconds(), 0) + 1
	m.at = now
	return rate == 0 || m.taken < float64(burst)+0.01
}

// checkClaimed checks the limits that hold over all workers. The job already counts as running.
func (w *world) checkClaimed(j *job) {
	t := j.task
	limits := &t.declared
	running := 0
	for _, n := range t.running {
		running += n
	}
	if t.laneMeters[j.lane] == nil {
		t.laneMeters[j.lane] = new(meter)
	}
	exceeded := ""
	switch {
	case j.lane == pausedLane:
		exceeded = "a pause"
	case t.slots > 0 && running > t.slots:
		exceeded = "the slots of its task"
	case !t.meter.allows(limits.Rate, limits.Burst+limits.Reserve, w.now):
		exceeded = "the rate of its task"
	case j.lane == "": // it has no limits of its own
	case limits.LaneLimit > 0 && t.running[j.lane] > limits.LaneLimit:
		exceeded = "the slots of its lane"
	case !t.laneMeters[j.lane].allows(limits.LaneRate, limits.LaneBurst+limits.LaneReserve, w.now):
		exceeded = "the rate of its lane"
	}
	if exceeded != "" {
		w.fail("the claim of job %d of %s, lane %q, ignores %s", j.id, t.name(), j.lane, exceeded)
	}
}

// checkHandlers checks the limits of the worker, after the number of its handlers for the task has changed by delta.
func (k *worker) checkHandlers(t *dispatch.Task, delta int) {
	k.handlers[t] += delta
	all, sharing := 0, 0
	for other, n := range k.handlers {
		all += n
		sameGroup := t.Group != "" && other.Group == t.Group
		if other == t || sameGroup {
			sharing += n
		}
	}
	if all > k.d.Concurrency || sharing > t.Limit {
		k.w.fail("%s runs %d handlers, and %d in the slots of %s", k.name, all, sharing, t.Name)
	}
}
