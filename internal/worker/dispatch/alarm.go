package dispatch

import (
	"time"

	"github.com/rebasejobs/rebase/internal/loop"
)

// An Alarm contains the times at which the claimer acts. The dispatcher's lock guards it.
//
// A time that has passed, such as the zero time, means now. loop.Never means that nothing is planned. Each method that
// brings a time forward also sets the signal, so no caller can forget to end the claimer's wait.
type Alarm struct {
	Signal loop.Signal

	claimAt time.Time // of the next claim
	pollAt  time.Time // of the next poll, unless a claim is due before
	wakeAt  time.Time // of the next claim for all tasks

	madeDue bool // the worker itself has made jobs due, and has notified their tasks if it was asleep

	waits      bool // the claimer is between two steps
	awaitsRoom bool // the claimer waits for a free slot, or for results to be recorded
	low        int  // the claimer waits until at most this many jobs are buffered
}

// bringForward changes one of the times, unless it is already earlier.
func (a *Alarm) bringForward(at *time.Time, t time.Time) {
	if at.After(t) {
		*at = t
		a.Signal.Set()
	}
}

// Wake makes a claim for all tasks due now.
// It sets the signal even if such a claim was already due, because the claimer may have been unable to send it.
func (a *Alarm) Wake() {
	a.wakeAt = time.Time{}
	a.Signal.Set()
}

// WakeBy makes a claim for all tasks due at t at the latest.
func (a *Alarm) WakeBy(t time.Time) { a.bringForward(&a.wakeAt, t) }

// WakeAt returns that time, or loop.Never.
func (a *Alarm) WakeAt() time.Time { return a.wakeAt }

// TakeWake reports whether that time has come. If so, the caller must plan the claim.
func (a *Alarm) TakeWake(now time.Time) bool {
	if now.Before(a.wakeAt) {
		return false
	}
	a.wakeAt = loop.Never
	return true
}

// ClaimTaskBy makes a claim that includes the task due at t at the latest.
func (a *Alarm) ClaimTaskBy(task *Task, t time.Time) {
	a.bringForward(&task.claimAt, t)
	if t.IsZero() {
		a.ClaimNow()
	}
}

// ClaimAtLocked returns the time of ClaimTaskBy, or loop.Never.
func (t *Task) ClaimAtLocked() time.Time { return t.claimAt }

// TakeClaimDueLocked reports whether that time has come. If so, the caller must plan the claim.
func (t *Task) TakeClaimDueLocked(now time.Time) bool {
	if now.Before(t.claimAt) {
		return false
	}
	t.claimAt = loop.Never
	return true
}

// ReadBeginsLocked forgets that time, because a read begins that returns the time of the task's next job.
func (t *Task) ReadBeginsLocked() { t.claimAt = loop.Never }

// TakeMadeDue reports whether Dispatcher.WakeNotified was called since the last call.
func (a *Alarm) TakeMadeDue() bool {
	madeDue := a.madeDue
	a.madeDue = false
	return madeDue
}

// ClaimNow makes a claim due.
func (a *Alarm) ClaimNow() { a.ClaimBy(time.Time{}) }

// ClaimBy makes the next claim due at t at the latest.
func (a *Alarm) ClaimBy(t time.Time) { a.bringForward(&a.claimAt, t) }

// ClaimDue reports whether the time of the next claim has come.
func (a *Alarm) ClaimDue(now time.Time) bool {
	return a.madeDue || !now.Before(a.claimAt) || !now.Before(a.wakeAt)
}

// ClaimBegins records a claim. It replaces the claim that was due, but not one that is planned for later.
func (a *Alarm) ClaimBegins(now time.Time) {
	if !now.Before(a.claimAt) {
		a.claimAt = loop.Never
	}
	a.low = 0
}

// PollNow makes a poll due.
func (a *Alarm) PollNow() { a.PollBy(time.Time{}) }

// PollBy makes the next poll due at t at the latest.
func (a *Alarm) PollBy(t time.Time) { a.bringForward(&a.pollAt, t) }

// PostponePoll moves a poll that is due to a later time.
func (a *Alarm) PostponePoll(t time.Time) { a.pollAt = t }

// PollDue reports whether the time of the next poll has come.
func (a *Alarm) PollDue(now time.Time) bool { return !now.Before(a.pollAt) }

// PollBegins records a poll. From here on, an earlier time is that of the poll after this one.
func (a *Alarm) PollBegins() { a.pollAt = loop.Never }

// Next returns the earliest of the times.
func (a *Alarm) Next() time.Time { return loop.Min(a.claimAt, loop.Min(a.pollAt, a.wakeAt)) }

// AwaitRoom makes the dispatcher set the signal when a slot becomes free or a result is recorded.
func (a *Alarm) AwaitRoom() { a.awaitsRoom = true }

// AwaitBuffer makes the dispatcher set the signal when at most low jobs are buffered.
func (a *Alarm) AwaitBuffer(low int) { a.low = low }

// BeginWait clears the signal. The claimer calls it when it has considered everything that has happened so far.
func (a *Alarm) BeginWait() {
	a.Signal.Clear()
	a.waits = true
}

// Waits reports whether the claimer waits, and no event has ended that wait.
func (a *Alarm) Waits() bool { return a.waits && len(a.Signal) == 0 }

// EndWait records that the claimer does not wait.
func (a *Alarm) EndWait() {
	a.waits = false
	a.awaitsRoom = false
}

// roomFreed wakes a claimer that waits for room. Everything that frees a slot must call it: nothing else ends that wait
// for half a minute.
func (a *Alarm) roomFreed() {
	if a.awaitsRoom {
		a.Signal.Set()
	}
}

// bufferAt wakes a claimer that waits for the buffer to shrink to this size.
func (a *Alarm) bufferAt(buffered int) {
	if buffered <= a.low {
		a.Signal.Set()
	}
}
