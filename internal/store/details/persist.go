package details

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/pg"
)

// The function of a step has had its effect when its outcome is written. So that write outlasts an outage, as the write
// of a job's result does. Each repetition checks the fence, so an attempt that has lost its job stores nothing.
//
// A database that is only busy is different. The handler's own transaction may hold the lock or the connection that the
// write needs. That transaction cannot end before the write does, and the application waits with it. So the write gives
// up when the user's limits have ended each of its repetitions for some time. The step's deadline and the number of
// connections are always such limits. If the handler may have locked its job, so are a cancellation and the server's
// timeouts.

const (
	firstPause   = 20 * time.Millisecond // short, because the pool may only have handed out a broken connection
	longestPause = 500 * time.Millisecond
	// firstWrite is the time after which a write counts as hanging. It doubles each time that it passes, so that a write that
	// is only slow also ends.
	firstWrite = 10 * time.Second
	// patience is the time for which a write continues in spite of the user's limits.
	patience = 10 * time.Second
	// linger is the time for which a write continues after the end of a context. A step that finishes during a shutdown is
	// then still stored.
	linger = 3 * time.Second
)

// persist calls write until an outage is not the cause of its error, or until the handler or the patience has ended.
// again reports that an earlier call may have been committed.
func (s *Steps) persist(step context.Context, write func(ctx context.Context, again bool) error) error {
	ctx, stop := lingering(step, s.Handler)
	defer stop()
	if s.Tx != nil { // no repetition repairs the transaction of a test
		return write(ctx, false)
	}
	defer s.noteEnd()
	mayBlockItself := s.MayLockRow != nil && s.MayLockRow()
	overdue, release := limitOf(step, mayBlockItself)
	defer release()

	hangsAfter := firstWrite
	patientUntil := time.Now().Add(patience)
	var refusal error // the latest error of a write that was not interrupted; it can make the failure a setback
	for pause := firstPause; ; pause = min(2*pause, longestPause) {
		one, cancel := context.WithTimeout(ctx, hangsAfter)
		unwatch := cancelAfterBoth(overdue, patientUntil, cancel)
		err := write(one, pause > firstPause)
		hung := one.Err() != nil
		unwatch()
		cancel()
		if err == nil || ctx.Err() != nil || !s.IsOutage(err) {
			return err
		}
		if hung {
			hangsAfter *= 2
		} else {
			refusal = err
			s.outage.Store(new(err))
		}
		waited := hung || isServerTimeout(err)
		late := waited && overdue.Err() != nil
		blocked := mayBlockItself && !hung && isServerTimeout(err)
		if limited := late || blocked || pg.LacksConnection(err); !limited {
			patientUntil = time.Now().Add(patience)
		} else if time.Until(patientUntil) <= 0 {
			return fmt.Errorf("the outcome could not be stored in time: %w", cmp.Or(refusal, step.Err(), overdue.Err()))
		}
		loop.Sleep(pause, ctx.Done())
		if ctx.Err() != nil {
			return err
		}
	}
}

// limitOf returns a context that ends a little later than the step's deadline. If cancellable is true, it follows any
// end of the step's context.
func limitOf(step context.Context, cancellable bool) (_ context.Context, release func()) {
	if cancellable {
		return lingering(step, step)
	}
	if deadline, ok := step.Deadline(); ok {
		return context.WithDeadline(context.Background(), deadline.Add(linger))
	}
	return context.Background(), func() {}
}

// cancelAfterBoth calls cancel when ctx has ended and the time has come.
func cancelAfterBoth(ctx context.Context, at time.Time, cancel func()) (unwatch func() bool) {
	return context.AfterFunc(ctx, func() { time.AfterFunc(time.Until(at), cancel) })
}

// isServerTimeout reports whether lock_timeout or statement_timeout has ended a statement.
func isServerTimeout(err error) bool { return pg.IsLockTimeout(err) || pg.SQLState(err) == "57014" }

// noteEnd forgets the outage of a write that has ended. If the attempt has timed out, the worker may still ask for it.
func (s *Steps) noteEnd() {
	if s.Handler.Err() == nil {
		s.outage.Store(nil)
	}
}

// Outage returns the error because of which a finished step is not stored yet, or nil.
func (s *Steps) Outage() error {
	if err := s.outage.Load(); err != nil {
		return *err
	}
	return nil
}

// lingering returns a context with the values of ctx that ends a little later than end.
func lingering(ctx, end context.Context) (_ context.Context, stop func()) {
	later, cancel := context.WithCancel(context.WithoutCancel(ctx))
	unwatch := context.AfterFunc(end, func() { time.AfterFunc(linger, cancel) })
	return later, func() {
		unwatch()
		cancel()
	}
}
