package dispatch

import (
	"time"

	"github.com/rebasejobs/rebase/internal/loop"
)

// The functions of this file are for tests that take each step themselves, instead of waiting for the loops of a
// worker.

// Begin starts a buffered job although its turn has not come.
func Begin(d *Dispatcher, a *Attempt, now time.Time) {
	d.Lock()
	defer d.Unlock()
	d.unbuffer(a)
	d.takeSlot(a, now)
}

// Release gives back the jobs that have not started, as Stop does, and continues.
func Release(d *Dispatcher) {
	d.Lock()
	defer d.Unlock()
	d.release(func(*Attempt) bool { return true })
}

// HastenResults makes all deferred results due.
func HastenResults(d *Dispatcher) {
	d.Lock()
	defer d.Unlock()
	for i := range d.outbox.later {
		d.outbox.later[i].at = time.Time{}
	}
}

// HastenClaims makes the rows of ended claims due for deletion.
func HastenClaims(d *Dispatcher) {
	d.Lock()
	defer d.Unlock()
	d.outbox.over.by = time.Time{}
}

// HastenRests ends the BatchInterval of all tasks.
func HastenRests(d *Dispatcher) {
	d.Lock()
	defer d.Unlock()
	now := time.Now()
	for _, t := range d.Tasks {
		if t.RestsLocked() {
			t.restsUntil = now
		}
	}
	d.arm(now)
}

// SetLoad sets the number of unrecorded results, and of the jobs that the first task runs.
func SetLoad(d *Dispatcher, unsaved, running int) {
	d.Lock()
	defer d.Unlock()
	d.outbox.unsaved = unsaved
	d.Tasks[0].slots.running = running
}

// SetMean makes it look as if many handlers of the task had taken this time. The caller holds the lock of a dispatcher
// that is in use.
func SetMean(t *Task, mean time.Duration) {
	t.Mean = mean
	t.Samples = 1_000_000
}

// Claims returns the claims that the worker holds.
func Claims(d *Dispatcher) (all []*Claim) {
	d.Lock()
	defer d.Unlock()
	for _, c := range d.held {
		all = append(all, c)
	}
	return all
}

// Waiting reports whether the handler has not started.
func (a *Attempt) Waiting() bool { return a.state == buffered }

// Batch returns a value that identifies the batch of an attempt that has begun.
func (a *Attempt) Batch() (id any, batched bool) { return a.batch, a.batch != nil }

// Settled reports whether the dispatcher has forgotten the job.
func (a *Attempt) Settled() bool { return a.state == settled }

// Deadline returns the time until which the worker relies on the lease.
func (c *Claim) Deadline() time.Time { return c.deadline }

// HastenTimeouts makes the attempts of all handlers that have begun time out now. Their contexts end with the cause of
// a timeout, but report context.Canceled. It is for tests.
func HastenTimeouts(d *Dispatcher) {
	d.Lock()
	defer d.Unlock()
	now := time.Now()
	for _, c := range d.held {
		for i := range c.Attempts {
			if a := &c.Attempts[i]; a.state == running && a.cancel != nil {
				a.deadline = now
				a.cancel(d.Causes.Timeout)
			}
		}
	}
	d.arm(now)
}

// CancelClaim drops the claim that is planned.
func (a *Alarm) CancelClaim() {
	a.claimAt = loop.Never
	a.wakeAt = loop.Never
}

// AwaitsRoom reports whether the claimer is in the wait of AwaitRoom.
func (a *Alarm) AwaitsRoom() bool { return a.awaitsRoom }
