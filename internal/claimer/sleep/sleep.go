// Package sleep decides whether a claimer relies on notifications, and how long it waits for its next poll.
//
// A sleeping worker holds advisory locks, by which transactions that enqueue see that they must notify it. Package listener
// proves that no wake-up is lost. Package planner lists the phases and their transitions.
package sleep

import (
	"cmp"
	"slices"
	"time"
)

const (
	// LongestPoll is the maximum time between polls. The poll after this time is the fallback poll.
	LongestPoll = 30 * time.Second
	// QuickPoll is the time until the first poll of a quick series.
	QuickPoll = 20 * time.Millisecond
	// firstStragglerPoll is the time between falling asleep and the first of the polls that find stragglers: jobs of transactions
	// that were open when the worker took its locks.
	firstStragglerPoll = 50 * time.Millisecond

	// After a burst of this many wake-ups within this time, the worker releases its locks, so that enqueues are fast again.
	burstWakeups = 8
	burstWindow  = 80 * time.Millisecond
)

type phase uint8

const (
	awake    phase = iota // holds no locks, and finds jobs by claims and polls
	drowsy                // has found nothing, and takes the locks next
	dozing                // holds the locks, but a transaction from before them may still commit a job
	sleeping              // holds the locks, and each new job notifies the worker
	waking                // does not rely on the locks any more, and releases them next
)

// A State is the sleep of one claimer.
type State struct {
	phase   phase
	since   time.Time // when the worker took the locks
	horizon int64     // a transaction id that was drawn after that; 0 before the first poll

	wakeups []time.Time // the times of the last notifications, the oldest first
	burst   bool        // a burst of notifications has ended the last sleep

	firstInterval time.Duration // the worker's PollInterval
	interval      time.Duration // until the next poll of a worker that holds no locks
}

// New returns the state of a claimer that is awake.
func New(pollInterval time.Duration) State {
	return State{firstInterval: pollInterval, interval: pollInterval}
}

// Asleep reports whether the worker relies on its locks.
func (s *State) Asleep() bool { return s.phase == dozing || s.phase == sleeping }

// Sound reports whether the worker is asleep, and all transactions from before its locks had ended at the last poll.
func (s *State) Sound() bool { return s.phase == sleeping }

// MustLock reports whether the worker takes its locks next. Call FallAsleep or StayAwake afterwards.
func (s *State) MustLock() bool { return s.phase == drowsy }

// MustUnlock reports whether the worker releases its locks next. Call StayAwake afterwards.
func (s *State) MustUnlock() bool { return s.phase == waking }

// FallAsleep records that the worker has got its locks.
func (s *State) FallAsleep(now time.Time) {
	s.phase = dozing
	s.since = now
	s.horizon = 0
	s.burst = false
}

// StayAwake records that the worker holds no locks: it has not got them, has released them, or their connection has ended.
func (s *State) StayAwake() { s.phase = awake }

// WakeUp ends the sleep, and reports whether the worker was asleep.
func (s *State) WakeUp() bool {
	if !s.Asleep() {
		return false
	}
	s.phase = waking
	return true
}

// NeedsHorizon reports whether the next poll must draw a transaction id.
func (s *State) NeedsHorizon() bool { return s.Asleep() && s.horizon == 0 }

// NoteTransactions records what a poll has read: the id of the oldest open transaction, and the id that it has drawn, or 0.
func (s *State) NoteTransactions(oldest, drawn int64) {
	if !s.Asleep() {
		return
	}
	s.horizon = cmp.Or(s.horizon, drawn)
	s.phase = dozing
	if s.horizon > 0 && oldest > s.horizon {
		s.phase = sleeping
	}
}

// Idle records that there is no job to claim, and returns the time until the next poll. listening reports that notifications arrive.
func (s *State) Idle(listening bool, now time.Time) time.Duration {
	switch s.phase {
	case sleeping:
		return LongestPoll
	case dozing:
		// The time since the worker fell asleep counts, not the number of polls: notifications also cause polls.
		return min(now.Sub(s.since)+firstStragglerPoll, LongestPoll)
	}
	if listening && s.phase == awake {
		s.phase = drowsy
	}
	wait := s.interval
	s.interval = min(2*wait, LongestPoll)
	return wait
}

// FoundJobs makes the polls begin again with the worker's PollInterval.
func (s *State) FoundJobs() { s.interval = s.firstInterval }

// PollQuickly makes the polls begin again with QuickPoll.
func (s *State) PollQuickly() { s.interval = QuickPoll }

// Notified records a wake-up, and reports whether it completes a burst.
func (s *State) Notified(now time.Time) (burst bool) {
	s.wakeups = append(s.wakeups, now)
	if len(s.wakeups) > burstWakeups {
		s.wakeups = slices.Delete(s.wakeups, 0, 1)
	}
	if len(s.wakeups) < burstWakeups || now.Sub(s.wakeups[0]) >= burstWindow {
		return false
	}
	s.wakeups = s.wakeups[:0]
	s.burst = true
	return true
}

// NotifiedSince reports whether a wake-up has arrived after the given time.
func (s *State) NotifiedSince(t time.Time) bool {
	return len(s.wakeups) > 0 && s.wakeups[len(s.wakeups)-1].After(t)
}

// AfterBurst reports whether a burst has woken the worker, and it has not slept since.
func (s *State) AfterBurst() bool { return s.burst }
