package dispatch

import (
	"time"

	"github.com/rebasejobs/rebase/internal/history"
)

// A Holding lists what a worker holds at a moment, for a renewal.
type Holding struct {
	Tokens   []int64
	Attempts []*Attempt      // that are not settled
	Took     []time.Duration // since their handlers started; negative: not started
}

// Holding returns the claims of the worker and their attempts.
func (d *Dispatcher) Holding() *Holding {
	d.Lock()
	defer d.Unlock()
	h := &Holding{Tokens: []int64{}}
	for token, c := range d.held {
		h.Tokens = append(h.Tokens, token)
		for i := range c.Attempts {
			a := &c.Attempts[i]
			if a.state == settled {
				continue
			}
			took := time.Duration(-1)
			if !a.began.IsZero() {
				took = time.Since(a.began)
			}
			h.Attempts = append(h.Attempts, a)
			h.Took = append(h.Took, took)
		}
	}
	return h
}

// Renewed updates the local deadlines after a renewal that was sent at a given time, and ends the attempts that have
// lost their jobs. kept are the tokens whose claims were extended.
func (d *Dispatcher) Renewed(kept []int64, mismatches []FenceMismatch, sent time.Time) (lost []Report) {
	d.Lock()
	defer d.Unlock()
	for _, token := range kept {
		if c := d.held[token]; c != nil {
			c.deadline = sent.Add(d.Lease.Trust())
			d.arm(c.deadline)
		}
	}
	for i := range mismatches {
		s := &mismatches[i]
		switch a := s.Attempt; {
		case a.state == settled:
		case s.Recorded():
			// CompleteTx or a round whose reply was lost has recorded the result. The handler or the recorder will
			// find out.
		case a.state == finished && a.Outcome.Kind == history.Released: // it was given back, and the reply was lost
			d.settle(a)
		default:
			d.lose(a, s.event())
			lost = append(lost, Report{a, s.event()})
		}
	}
	if len(lost) > 0 { // only now, because a freed slot must not start a buffered job that is also lost
		d.startSlots(time.Now())
	}
	return lost
}

// Suspended moves the deadlines of the leases forward by the time for which the machine was suspended, because the
// clock that they use has stopped.
func (d *Dispatcher) Suspended(gap time.Duration) {
	d.Lock()
	defer d.Unlock()
	for _, c := range d.held {
		c.deadline = c.deadline.Add(-gap)
		d.arm(c.deadline)
	}
}

// lose ends an attempt that no longer holds its job.
func (d *Dispatcher) lose(a *Attempt, event Event) {
	switch {
	case a.state == running && !a.abandoned:
		a.lost = event == LeaseLost
		d.abandon(a, d.Causes.of(event))
	case a.state == buffered:
		d.discard(a)
	}
	d.settle(a)
	d.reportLost(a, event)
}

func (c *Causes) of(event Event) error {
	if event == history.Cancelled {
		return c.Cancelled
	}
	return c.LeaseLost
}

// reportLost counts and reports an attempt that no longer holds its job.
func (d *Dispatcher) reportLost(a *Attempt, event Event) {
	cause := d.Causes.of(event)
	switch event {
	case history.Cancelled:
		d.Counts.Cancelled++
	case history.Snoozed:
		d.Counts.Snoozed++
		cause = nil
	default:
		d.Counts.Lost++
	}
	d.report(event, a, cause)
}
