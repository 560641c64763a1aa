package claimer

import (
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/claimer/claimsql"
	"github.com/rebasejobs/rebase/internal/loop"
)

// A task rests while a limit that holds over all workers keeps its due jobs from starting. Claims and polls leave it out. It resumes
// when there are tokens, when one of its jobs has ended, or when its limits have changed. Nothing is claimed ahead for a task with
// limits, and no token is returned.

const (
	// longestRest is the maximum time for which a task rests after its rate is used up. A worker that only polls does not learn
	// that the rate was raised.
	longestRest = 5 * time.Second
	// firstRecheck and lastRecheck limit the time between claims of due jobs that another session blocks. It may release a lock
	// or a slot without a notification.
	firstRecheck = 50 * time.Millisecond
	lastRecheck  = time.Second
)

// A limit is the state of a task's limits.
type limit struct {
	overridden bool          // has slots or a rate in rebase.limits
	refused    bool          // a service has refused calls lately
	stop       claimsql.Stop // of the last claim
	until      time.Time     // the end of the rest; zero if the task does not rest
	recheck    time.Duration // the last rest for a slot or for the lock
	timedOut   bool          // a timer has ended the rest for a slot, and causes the next claim
	// Other goroutines set the next two. A claim may be under way, so they take effect after it.
	changed bool // an operator has changed the limits
	called  bool // a job may have ended in another process
}

// counts reports whether the task needs counted claims.
func (k *Claimer) counts(t *task) bool {
	return (t.LaneLimit > 0 || k.ratesLanes(t)) && t.laned || (t.Rate > 0 || t.overridden) && k.Features().Limits
}

// ratesLanes reports whether lanes of the task may have rates.
func (k *Claimer) ratesLanes(t *task) bool {
	return (t.LaneRate > 0 || t.overridden) && k.Features().LaneRates
}

// needsFreeSlot reports whether the next claim of the task would take tokens. No token is returned, so its jobs must start immediately.
// Jobs that are claimed ahead would take each slot before them.
func (k *Claimer) needsFreeSlot(t *task) bool {
	mayHaveRate := t.Rate > 0 || t.LaneRate > 0 || t.overridden
	return mayHaveRate && k.counts(t) && !t.rests() && t.line.len() > 0 && t.RoomLocked() > 0
}

func (t *task) rests() bool { return !t.until.IsZero() }

// stopAt records why a claim has stopped. tokens is the time until there are tokens.
func (t *task) stopAt(stop claimsql.Stop, tokens time.Duration, now time.Time) {
	if stop != t.stop {
		t.recheck = 0
	}
	t.stop, t.timedOut, t.until = stop, false, time.Time{}
	switch stop {
	case claimsql.NoToken:
		t.until = now.Add(min(tokens, longestRest))
	case claimsql.NoSlot:
		t.recheck = min(max(2*t.recheck, firstRecheck), lastRecheck)
		t.until = now.Add(t.recheck)
	case claimsql.NoLock:
		t.recheck = min(max(2*t.recheck, claimGap), firstRecheck)
		t.until = now.Add(t.recheck)
	}
}

// resume ends the rests that are over, and gives lanes in which a job has ended another turn. The caller holds the dispatcher's lock.
func (k *Claimer) resume(now time.Time) {
	for _, t := range k.tasks {
		if t.wakeLanes(now) && !t.rests() {
			k.resumeTask(t)
		}
		freed := t.FreedLocked()
		for _, lane := range freed {
			if !t.resting.has(lane) {
				t.line.again(lane)
			}
		}
		event := t.changed || len(freed) > 0 && !t.awaitsTokens() || t.called && t.stop == claimsql.NoSlot
		if event || t.rests() && !t.until.After(now) {
			k.resumeTask(t)
			t.timedOut = t.stop == claimsql.NoSlot && !event && min(k.d.FreeLocked(), t.RoomLocked()) > 0
		}
		if t.changed {
			k.claims.probed, t.missed = time.Time{}, true
		}
		t.changed, t.called = false, false
	}
}

func (t *task) awaitsTokens() bool { return t.rests() && t.stop == claimsql.NoToken }

// resumeTask makes a claim of the task due, without the pause that follows a small claim.
func (k *Claimer) resumeTask(t *task) {
	t.until, k.resumed = time.Time{}, true
	if len(k.named) > 0 && !slices.Contains(k.named, t) {
		k.named = append(k.named, t)
	}
}

// rested returns the time at which the first rest ends, or a rejected job is tried again. It is zero if there is none.
func (k *Claimer) rested(now time.Time) time.Time {
	at := k.aside.Next(now)
	for _, t := range k.tasks {
		at = loop.Earlier(at, loop.Earlier(t.until, t.resting.next()))
	}
	return at
}

// LimitsChanged is called when an operator has paused the task or changed its limits. The worker gives back the jobs that it has claimed
// ahead, and reads the limits with its next claim.
func (k *Claimer) LimitsChanged(name string) {
	k.d.Lock()
	defer k.d.Unlock()
	if t := k.byName[name]; t != nil {
		k.d.RecallLocked(t.Task, time.Now())
		t.Counted, t.changed = true, true // until the limits are read
		k.d.Alarm.Wake()
	}
}
