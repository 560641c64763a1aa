package planner

import "time"

// With the load, claims become larger, and not more frequent: fewer transactions leave more processor time to the
// sessions that enqueue.
// Measured: without the gaps, a drain needs twice as many claims.

const (
	// refillGap is the time between the claims of a worker with a full buffer.
	refillGap = 5 * time.Millisecond
	// shortGap replaces it in a worker with several tasks: a single job of one task must not wait long for those of
	// another. It is also the shortest time between the claims that enqueues of the worker's own process cause.
	shortGap = 2 * time.Millisecond
)

// pace is what the planner knows about the last claims.
type pace struct {
	sent  time.Time     // when the last claim was planned
	found time.Time     // when a claim last found a job
	took  time.Duration // smoothed time of a claim
	last  time.Duration // of the last one
}

// refillAt returns the time at which a worker with this many tasks refills a buffer that is still well filled.
func (c *pace) refillAt(tasks int) time.Time {
	if tasks > 1 {
		return c.sent.Add(shortGap)
	}
	return c.sent.Add(refillGap)
}

// measured records the time of a claim. The shorter of the last two counts, because a round can also connect and
// prepare its statements.
func (c *pace) measured(took time.Duration) {
	c.took += (min(took, c.last) - c.took) / 5
	c.last = took
}
