package recorder

import "time"

// Many platforms kill a process before its shutdown has interrupted the handlers. A worker that shuts down therefore
// marks its claims as ending, and the reaper gives their jobs back as the worker would have done. The worker also knows
// when it will have stopped, so its leases need not last longer.
//
// The renewals write both facts. They also store the short lease in the column from which the reapers of all releases
// derive their patience. That is safe: a lease is either the usual one, or it ends after the worker has stopped.

// terms are the values that a renewal writes.
type terms struct {
	lease  time.Duration
	ending bool
}

// leaseMargin is the time by which an ending lease outlasts the shutdown. Run returns within its first second.
const leaseMargin = 3 * time.Second

// BeginEnding makes the following renewals mark the claims. end is the end of the shutdown. If it is zero, the leases
// keep their length.
func (r *Recorder) BeginEnding(end time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ending = true
	r.end = end
}

// CancelEnding makes the following renewals remove the mark, and write whole leases again. It reports whether
// BeginEnding was called.
func (r *Recorder) CancelEnding() (wasEnding bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	wasEnding = r.ending
	r.ending = false
	r.end = time.Time{}
	return wasEnding
}

// terms returns the terms of a renewal that is sent now.
func (r *Recorder) terms() terms {
	r.mu.Lock()
	defer r.mu.Unlock()
	t := terms{lease: time.Duration(r.Lease), ending: r.ending}
	if !r.end.IsZero() {
		t.lease = min(t.lease, max(time.Until(r.end), 0)+leaseMargin)
	}
	return t
}
