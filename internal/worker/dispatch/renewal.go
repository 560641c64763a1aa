package dispatch

import (
	"context"
	"time"
)

// With PerStep, progress makes an attempt the first one of its job, and restarts its timeout. The deadline of a context
// cannot move, so such an attempt has a timer of its own. The timer never fires before the attempt's deadline.

// A renewal is a context that ends like one with a deadline, when its timer fires.
type renewal struct {
	context.Context // contains the cause

	done  chan struct{} // not that of Context, or derived contexts would copy its Err
	timer *time.Timer
}

// newRenewal returns a context that ends after d. The parent must never end.
func newRenewal(parent context.Context, d time.Duration, cause error) *renewal {
	ctx, cancel := context.WithCancelCause(parent)
	r := &renewal{Context: ctx, done: make(chan struct{})}
	r.timer = time.AfterFunc(d, func() {
		cancel(cause)
		close(r.done)
	})
	return r
}

func (r *renewal) Done() <-chan struct{} { return r.done }

func (r *renewal) Err() error {
	select {
	case <-r.done:
		return context.DeadlineExceeded
	default:
		return nil
	}
}

// stop reports whether it has kept the context from ending. r may be nil.
func (r *renewal) stop() bool { return r != nil && r.timer.Stop() }

// NeedsRenewal reports whether progress must change the counts in the job's row.
func (a *Attempt) NeedsRenewal() bool {
	used := a.Attempts() > 1 || a.UsedSetbacks() > 0
	return a.task.PerStep && used
}

// Renew records that the handler has stored progress. It has no effect without PerStep, or if the attempt has ended.
func (a *Attempt) Renew() {
	if !a.task.PerStep {
		return
	}
	a.Claim.d.Lock()
	defer a.Claim.d.Unlock()
	if a.state != running || a.abandoned {
		return
	}
	a.renewed = true
	if a.renewal.stop() {
		a.deadline = time.Now().Add(a.task.Timeout)
		a.renewal.timer.Reset(a.task.Timeout)
	}
}

// Attempts returns Number, or 1 after Renew.
func (a *Attempt) Attempts() int {
	a.Claim.d.Lock()
	defer a.Claim.d.Unlock()
	if a.renewed {
		return 1
	}
	return a.Number
}

// UsedSetbacks returns Setbacks, or 0 after Renew.
func (a *Attempt) UsedSetbacks() int {
	a.Claim.d.Lock()
	defer a.Claim.d.Unlock()
	if a.renewed {
		return 0
	}
	return a.Setbacks
}
