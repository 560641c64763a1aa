package dispatch

import (
	"time"

	"github.com/rebasejobs/rebase/internal/history"
)

// No handler begins after its job has expired. The claim has measured the job's lifetime by the database's clock, and
// the worker adds the time in its buffer. A job that starts on arrival is therefore judged exactly as the claim has
// judged it for its token.

// ExpiresAt returns the time at which the job expires, on the local clock. The job must have an expiry.
func (a *Attempt) ExpiresAt() time.Time { return a.arrived.Add(a.Lifetime) }

// dropExpired ends a buffered job as cancelled if it has expired, and reports whether it has.
func (d *Dispatcher) dropExpired(a *Attempt, now time.Time) bool {
	if !a.Expires || now.Before(a.ExpiresAt()) {
		return false
	}
	d.discard(a)
	d.save(a, Outcome{Kind: history.Cancelled, Err: history.Expired, Cause: d.Causes.Cancelled})
	return true
}
