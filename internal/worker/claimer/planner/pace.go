package planner

import "time"

// With the load, claims become larger, and not more frequent: fewer transactions leave more processor time to the sessions that enqueue.

const (
	// refillGap is the time between the claims of a worker with a full buffer.
	refillGap = 5 * time.Millisecond
	// shortGap replaces it in a worker with several tasks: a single job of one task must not wait long for those of another. It is
	// also the time between claims that find few jobs.
	shortGap = 2 * time.Millisecond
)

// pace is what the planner knows about the last claims.
type pace struct {
	sent  time.Time     // when the last claim was planned
	found time.Time     // when a claim last found a job
	took  time.Duration // smoothed time of a claim
	last  time.Duration // of the last one
	few   bool          // the last claim found fewer jobs than it had room for, and left none
}

// gatherUntil returns the time until which the next claim waits for more jobs.
func (c *pace) gatherUntil() time.Time {
	if !c.few {
		return time.Time{}
	}
	return c.sent.Add(shortGap)
}

// refillAt returns the time at which a worker with this many tasks refills a buffer that is still well filled.
func (c *pace) refillAt(tasks int) time.Time {
	if tasks > 1 {
		return c.sent.Add(shortGap)
	}
	return c.sent.Add(refillGap)
}

func (c *pace) claimBegins(now time.Time) { c.sent = now }

// measured records the time of a claim. The shorter of the last two counts, because a round can also connect and prepare its statements.
func (c *pace) measured(took time.Duration) {
	c.took += (min(took, c.last) - c.took) / 5
	c.last = took
}

func (c *pace) claimed(jobs int, few bool, now time.Time) {
	c.few = few
	if jobs > 0 {
		c.found = now
	}
}

// jobsAreDue lets the next claim follow without a gap.
func (c *pace) jobsAreDue() { c.few = false }
