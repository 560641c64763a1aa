// Package loop contains the parts of which the worker's loops consist: a signal that wakes one goroutine, and a timer
// for something that is due at a time, which any goroutine may bring forward.
package loop

import (
	"context"
	"sync"
	"time"
)

// Never is a time that no timer reaches.
var Never = time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)

// A Signal wakes one goroutine. Setting a signal that is already set has no effect. A goroutine that changes state must
// change it first and set the signal afterwards. Then the goroutine that waits cannot miss the change.
type Signal chan struct{}

// NewSignal returns a signal that is not set.
func NewSignal() Signal { return make(Signal, 1) }

// Set wakes the goroutine that waits, or the next one that will wait.
func (s Signal) Set() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// Clear makes the signal not set.
func (s Signal) Clear() {
	select {
	case <-s:
	default:
	}
}

// Wait returns when the signal is set, when d has passed, or when done is closed. If d is negative, there is no time
// limit.
func (s Signal) Wait(d time.Duration, done <-chan struct{}) {
	var timeout <-chan time.Time
	if d >= 0 {
		t := time.NewTimer(d)
		defer t.Stop()
		timeout = t.C
	}
	select {
	case <-s:
	case <-timeout:
	case <-done:
	}
}

// Sleep waits for d or until done is closed. Nothing can set a nil signal.
func Sleep(d time.Duration, done <-chan struct{}) { Signal(nil).Wait(max(d, 0), done) }

// Min returns the earlier time.
func Min(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// Max returns the later time.
func Max(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// A Timer is the time at which a loop must do something. The zero time means now. The loop's signal is set when the
// time moves forward, so that the loop does not sleep past it.
type Timer struct {
	signal Signal

	mu sync.Mutex
	at time.Time
}

// NewTimer returns a timer for the loop that waits for the signal.
func NewTimer(signal Signal, at time.Time) *Timer { return &Timer{signal: signal, at: at} }

// At returns the time.
func (t *Timer) At() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.at
}

// Due reports whether the time has come.
func (t *Timer) Due(now time.Time) bool { return !t.At().After(now) }

// Set changes the time. The loop itself calls it, to plan the next time.
func (t *Timer) Set(at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.at = at
}

// By brings the time forward to at, unless it is already earlier, and wakes the loop.
func (t *Timer) By(at time.Time) {
	t.mu.Lock()
	earlier := at.Before(t.at)
	if earlier {
		t.at = at
	}
	t.mu.Unlock()
	if earlier {
		t.signal.Set()
	}
}

// Now makes the timer due and wakes the loop.
func (t *Timer) Now() {
	t.Set(time.Time{})
	t.signal.Set()
}

// Replace changes the time if it is still the old one. Otherwise another goroutine has changed it, and that time
// remains.
func (t *Timer) Replace(old, at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.at.Equal(old) {
		t.at = at
	}
}

// Backoff returns the pause before something is tried again that was rejected n times before: 1 s, doubling to 1 min.
func Backoff(n int) time.Duration { return min(time.Second<<min(n, 10), time.Minute) }

// Pause returns the time between two searches for jobs, if one takes the given time. Quick searches use a twentieth of
// their loop's time. Slow ones use up to a third, because jobs wait for them, and a busy machine makes every statement
// slow.
func Pause(took time.Duration) time.Duration { return min(20*took, time.Second+2*took) }

// Cooldown returns the time at which a duty that began at the given time may continue. That duty then uses at most a
// tenth of its loop's time, even while other work is always waiting. The cooldown has no upper limit, so use Pause if
// jobs wait for its end.
func Cooldown(began time.Time) time.Time {
	took := time.Since(began)
	return began.Add(took + max(20*time.Millisecond, 9*took))
}

// A Spacing gives an optional read a five-hundredth of the time, or one read a minute if that is more. It is for reads
// of pg_locks, which copy all locks of the server: pg_dump, for example, holds one on each table.
type Spacing struct{ costs [2]time.Duration }

// Measured records the time that a read has taken on the server.
func (s *Spacing) Measured(cost time.Duration) { s.costs = [2]time.Duration{cost, s.costs[0]} }

// Gap returns the time between two reads. The shorter of the last two counts, because the machine may have been busy.
func (s *Spacing) Gap() time.Duration { return min(500*min(s.costs[0], s.costs[1]), time.Minute) }

// Guarded calls a function of the user in a goroutine of its own. It returns false if the function called
// runtime.Goexit.
func Guarded(f func()) (returned bool) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
		returned = true
	}()
	<-done
	return returned
}

// Examine calls f, and ignores a panic or a runtime.Goexit in a method of the user's error.
func Examine(f func()) {
	Guarded(func() {
		defer func() { _ = recover() }()
		f()
	})
}

// Ended reports whether a loop must end: quit is closed, or ctx has ended.
func Ended(ctx context.Context, quit <-chan struct{}) bool {
	select {
	case <-quit:
		return true
	default:
		return ctx.Err() != nil
	}
}
