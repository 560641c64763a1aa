package planner

import (
	"time"

	"github.com/rebasejobs/rebase/internal/claimer/sleep"
	"github.com/rebasejobs/rebase/internal/claimer/wakeup"
)

// Other goroutines report events at any time, even while a step is under way. An event changes the alarm, or leaves a mark for the
// next call of Next. It never changes the lane queues, which the step under way relies on.

// Notified takes a wake-up: a job of the task has become pending. One of the workers claims immediately. The others wait for its
// ack, and claim if none arrives.
func (p *Planner) Notified(task string, now time.Time) {
	wait, served := p.wakeups.Wakeup(task, p.Worker.Fleet(), p.d.FreeLocked() <= 0)
	if !served {
		return
	}
	p.byName[task].throttle.SlotMayBeFree()
	if p.sleep.Notified(now) {
		p.wakeUp()
	}
	if wait == 0 {
		p.alarm.Wake()
	} else {
		p.alarm.AwaitAck(now.Add(wait))
	}
}

// Acked takes the ack of another worker, or of this one.
func (p *Planner) Acked(text string, now time.Time) {
	if next, ok := p.wakeups.Read(text); ok && next > 0 {
		p.alarm.ClaimBy(now.Add(next))
	}
	p.checkAcks()
}

// checkAcks ends the wait for an ack if all wake-ups are covered.
func (p *Planner) checkAcks() {
	if !p.wakeups.Open() {
		p.alarm.AwaitNoAck()
	}
}

// actWithoutAck plans what follows a wake-up that no other worker has acknowledged.
func (p *Planner) actWithoutAck() {
	p.alarm.AwaitNoAck()
	if p.d.FreeLocked() > 0 {
		p.alarm.Wake()
	} else {
		p.alarm.PollNow()
	}
}

// Enqueued records that this process has enqueued a job of the task. notifies reports that sleeping workers are notified, and
// committed that the transaction has ended. Enqueued reports whether this worker serves the task.
func (p *Planner) Enqueued(task string, notifies, committed bool, now time.Time) bool {
	switch {
	case p.byName[task] == nil:
		return false
	case notifies && p.sleep.Sound():
		// The notification usually arrives before the reply to the commit. If it does not arrive at all, the connection has
		// broken unnoticed.
		if committed && !p.sleep.NotifiedSince(now.Add(-wakeup.Longest)) {
			p.alarm.AwaitAck(now.Add(wakeup.Longest))
		}
	case committed:
		p.alarm.Wake()
	default: // one of the polls finds the job when it is committed
		p.pollQuickly(now)
	}
	return true
}

// Listening records that the connection for notifications works, or has broken. In both cases the worker holds no locks. A claim
// finds the jobs that were committed before the connection worked. Until it works, the claimer polls.
func (p *Planner) Listening(works bool, now time.Time) {
	p.sleep.StayAwake()
	p.wakeups.Reset()
	p.alarm.AwaitNoAck()
	if works {
		p.alarm.Wake()
	} else {
		p.pollQuickly(now)
	}
}

func (p *Planner) pollQuickly(now time.Time) {
	p.sleep.PollQuickly()
	p.alarm.PollBy(now.Add(sleep.QuickPoll))
}

// LimitsChanged records that an operator has paused the task or changed its limits. The worker gives back the jobs that it has claimed
// ahead, and reads the limits with its next claim.
func (p *Planner) LimitsChanged(name string, now time.Time) {
	t := p.byName[name]
	if t == nil {
		return
	}
	p.d.RecallLocked(t.Task, now)
	t.Counted = true // until the limits are read
	t.throttle.LimitsChanged()
	p.alarm.Wake()
}
