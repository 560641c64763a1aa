// Package throttle keeps the tasks and lanes that wait for a limit, and decides when they are claimed again.
//
// A task is throttled while a limit that holds over all workers keeps its due jobs from starting. Claims and polls
// leave it out. It resumes when there are tokens, when one of its jobs has ended, or when its limits have changed. Only
// claims enforce the limits, so a task that resumes too early costs one claim.
package throttle

import (
	"time"

	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/worker/claimer/stop"
)

const (
	// LongestWait is the maximum time for which a task waits for tokens. A worker that only polls does not learn that
	// the rate was raised.
	LongestWait = 5 * time.Second
	// FirstRecheck and LastRecheck limit the time between claims of due jobs that another session blocks. It may
	// release a lock or a slot without a notification.
	FirstRecheck = 50 * time.Millisecond
	LastRecheck  = time.Second
	// firstLockRecheck is the time after which another worker has usually finished counting.
	firstLockRecheck = 2 * time.Millisecond
	// longestRest limits the wait after a claim of expired jobs.
	longestRest = 250 * time.Millisecond
)

// A Task is the state of one task's limits. The zero value is not throttled.
type Task struct {
	Lanes Lanes

	reason    stop.Reason // of the last claim
	throttled bool
	until     time.Time     // when a timer resumes the task
	recheck   time.Duration // the last wait for a slot or for the lock

	// Events set the next two. A claim may be under way, so they take effect after it, in Resume.
	changed   bool // an operator has changed the limits
	maybeFree bool // a job may have ended in another process
}

// Throttled reports whether claims and polls must leave the task out.
func (t *Task) Throttled() bool { return t.throttled }

// AwaitsTokens reports whether the task is throttled because its rate is used up.
func (t *Task) AwaitsTokens() bool { return t.throttled && t.reason == stop.NoToken }

// LastStop returns the reason why the last claim stopped.
func (t *Task) LastStop() stop.Reason { return t.reason }

// Stopped records why a claim has stopped. tokens is the time until there are tokens.
func (t *Task) Stopped(reason stop.Reason, tokens time.Duration, now time.Time) {
	if reason != t.reason {
		t.recheck = 0
	}
	t.reason = reason
	t.throttled = true
	switch reason {
	case stop.NoToken:
		t.until = now.Add(min(tokens, LongestWait))
	case stop.NoSlot:
		t.recheck = min(max(2*t.recheck, FirstRecheck), LastRecheck)
		t.until = now.Add(t.recheck)
	case stop.NoLock:
		t.recheck = min(max(2*t.recheck, firstLockRecheck), FirstRecheck)
		t.until = now.Add(t.recheck)
	default:
		t.throttled = false
	}
}

// OnlyExpired follows Stopped if all jobs of the claim had expired. Such jobs take no slot, so a flood of them would keep
// the claimer from lower priorities. The task therefore waits, as for a token, a few times as long as that claim took.
func (t *Task) OnlyExpired(took time.Duration, now time.Time) {
	rest := min(3*took, longestRest)
	if !t.throttled || t.until.Before(now.Add(rest)) {
		t.Stopped(stop.NoToken, rest, now)
	}
}

// LimitsChanged records that an operator has changed the limits.
func (t *Task) LimitsChanged() { t.changed = true }

// ChangePending reports whether Resume has not yet seen a change of the limits.
func (t *Task) ChangePending() bool { return t.changed }

// SlotMayBeFree records that a job of the task may have ended in another process.
func (t *Task) SlotMayBeFree() { t.maybeFree = true }

// A Resumption is what the passing of time and the events since the last claim allow.
type Resumption struct {
	Claim    bool     // a claim of the task is due
	Recheck  bool     // only the timer for a slot has caused that claim
	Changed  bool     // the limits have changed
	Lanes    []string // lanes that have tokens again
	Isolated bool     // an isolated job waits in one of them
}

// Resume ends the waits that are over. jobEnded reports that a job that counted against a limit has ended in this
// worker.
func (t *Task) Resume(jobEnded bool, now time.Time) Resumption {
	r := Resumption{Changed: t.changed}
	r.Lanes, r.Isolated = t.Lanes.resume(t.changed, now)
	freedHere := jobEnded && !t.AwaitsTokens()
	freedElsewhere := t.maybeFree && t.reason == stop.NoSlot
	event := t.changed || freedHere || freedElsewhere
	timer := t.throttled && !t.until.After(now)
	t.changed = false
	t.maybeFree = false
	if event || timer {
		t.throttled = false
		r.Claim = true
		r.Recheck = !event && t.reason == stop.NoSlot
	}
	if len(r.Lanes) > 0 && !t.throttled {
		r.Claim = true
	}
	return r
}

// Next returns the time at which the task or one of its lanes resumes, or loop.Never.
func (t *Task) Next() time.Time {
	if !t.throttled {
		return t.Lanes.Next()
	}
	return loop.Min(t.until, t.Lanes.Next())
}
