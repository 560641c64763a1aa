package dispatch

import (
	"time"

	"github.com/rebasejobs/rebase/internal/loop"
)

// An Alarm contains the times at which the claimer acts. The dispatcher's lock guards it.
//
// A time that has passed, such as the zero time, means now. loop.Never means that nothing is planned. Each method that brings a
// time forward also sets the signal, so no caller can forget to end the claimer's wait.
type Alarm struct {
	Signal loop.Signal

	claimAt time.Time // of the next claim
	pollAt  time.Time // of the next poll, unless a claim is due before
	ackBy   time.Time // when the worker acts on a wake-up that no other worker has acknowledged

	woken  bool // the next claim is for all tasks, and not only for those that the last poll has named
	urgent bool // the worker itself has made a job due, so the claim does not wait for more jobs

	awaitsRoom bool // the claimer waits for a free slot, or for results to be recorded
	low        int  // the claimer waits until at most this many jobs are buffered
}

// newAlarm returns an alarm whose claim and poll are due.
func newAlarm() Alarm { return Alarm{Signal: loop.NewSignal(), ackBy: loop.Never} }

// bringForward changes one of the times, unless it is already earlier.
func (a *Alarm) bringForward(at *time.Time, t time.Time) {
	if at.After(t) {
		*at = t
		a.Signal.Set()
	}
}

// Wake makes a claim for all tasks due now.
func (a *Alarm) Wake() {
	a.woken = true
	a.claimAt = time.Time{}
	a.Signal.Set()
}

// TakeWoken reports whether Wake was called since the last call.
func (a *Alarm) TakeWoken() bool {
	woken := a.woken
	a.woken = false
	return woken
}

// Urgent reports whether the next claim must not wait for more jobs.
func (a *Alarm) Urgent() bool { return a.urgent }

// ClaimNow makes a claim due.
func (a *Alarm) ClaimNow() { a.ClaimBy(time.Time{}) }

// ClaimBy makes the next claim due at t at the latest.
func (a *Alarm) ClaimBy(t time.Time) { a.bringForward(&a.claimAt, t) }

// ClaimDue reports whether the time of the next claim has come.
func (a *Alarm) ClaimDue(now time.Time) bool { return !now.Before(a.claimAt) }

// ClaimBegins records a claim. It replaces the claim that was due, but not one that is planned for later.
func (a *Alarm) ClaimBegins(now time.Time) {
	if a.ClaimDue(now) {
		a.claimAt = loop.Never
	}
	a.urgent = false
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

// PollIsTimed reports whether the next poll was planned for a time, and not demanded by PollNow.
func (a *Alarm) PollIsTimed() bool { return !a.pollAt.IsZero() }

// PollBegins records a poll. From here on, an earlier time is that of the poll after this one.
func (a *Alarm) PollBegins() { a.pollAt = loop.Never }

// Polling reports whether no poll was planned since the last one began.
func (a *Alarm) Polling() bool { return a.pollAt.Equal(loop.Never) }

// AwaitAck makes the claimer act at t at the latest, unless AwaitNoAck is called before.
func (a *Alarm) AwaitAck(t time.Time) { a.bringForward(&a.ackBy, t) }

// AwaitNoAck ends that wait.
func (a *Alarm) AwaitNoAck() { a.ackBy = loop.Never }

// AckOverdue reports whether the time of AwaitAck has come.
func (a *Alarm) AckOverdue(now time.Time) bool { return !now.Before(a.ackBy) }

// Next returns the earliest of the times.
func (a *Alarm) Next() time.Time { return loop.Min(a.claimAt, loop.Min(a.pollAt, a.ackBy)) }

// AwaitRoom makes the dispatcher set the signal when a slot becomes free or a result is recorded.
func (a *Alarm) AwaitRoom() { a.awaitsRoom = true }

// AwaitsRoom reports whether the claimer is in that wait.
func (a *Alarm) AwaitsRoom() bool { return a.awaitsRoom }

// AwaitBuffer makes the dispatcher set the signal when at most low jobs are buffered.
func (a *Alarm) AwaitBuffer(low int) { a.low = low }

// BeginWait clears the signal. The claimer calls it when it has considered everything that has happened so far.
func (a *Alarm) BeginWait() { a.Signal.Clear() }

// EndWait records that the claimer does not wait.
func (a *Alarm) EndWait() { a.awaitsRoom = false }

// roomFreed wakes a claimer that waits for room. Everything that frees a slot must call it: nothing else ends that wait for
// half a minute.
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
