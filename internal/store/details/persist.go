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
// The exception is a write that may wait for the handler's own transaction, which cannot end before the write does. If
// that transaction has locked the job, the step's context and the server's timeouts end the write, so that the
// transaction does not keep the application's locks. patience.go limits the other waits.

const (
	firstPause   = 20 * time.Millisecond // short, because the pool may only have handed out a broken connection
	longestPause = 500 * time.Millisecond
	// linger is the time for which a write continues after the end of a context. A step that finishes during a shutdown is
	// then still stored.
	linger = 3 * time.Second
)

// persist calls write until an outage is not the cause of its error, or until the handler or the step's patience has
// ended. again reports that an earlier call may have been committed.
func (s *Steps) persist(ctx context.Context, write func(ctx context.Context, again bool) error) error {
	mayBlockItself := s.MayLockRow != nil && s.MayLockRow()
	deadline, _ := ctx.Deadline()
	ends := []context.Context{s.Handler}
	if mayBlockItself {
		ends = append(ends, ctx)
	}
	ctx, stop := lingering(ctx, ends...)
	defer stop()
	if s.Tx != nil { // no repetition repairs the transaction of a test
		return write(ctx, false)
	}
	defer s.noteEnd()
	patience := patience{deadline: deadline, limit: firstWrite, waiting: time.Now()}
	var refusal error // the latest error of a write that was not interrupted; it can make the failure a setback
	for pause := firstPause; ; pause = min(2*pause, longestPause) {
		began := time.Now()
		limited, cancel := context.WithDeadline(ctx, patience.nextEnd())
		err := write(limited, pause > firstPause)
		hung := limited.Err() != nil
		cancel()
		blocked := mayBlockItself && !hung && isServerTimeout(err)
		if err == nil || blocked || ctx.Err() != nil || !s.IsOutage(err) {
			return err
		}
		if !hung {
			refusal = err
			s.outage.Store(new(err))
		}
		patience.note(began, err, hung)
		if patience.isOver() {
			return fmt.Errorf("the outcome could not be stored in time: %w", cmp.Or(refusal, err))
		}
		loop.Sleep(pause, ctx.Done())
		if ctx.Err() != nil {
			return err
		}
	}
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

// lingering returns a context with the values of ctx that ends a little later than the first of ends.
func lingering(ctx context.Context, ends ...context.Context) (_ context.Context, stop func()) {
	later, cancel := context.WithCancel(context.WithoutCancel(ctx))
	unwatches := make([]func() bool, len(ends))
	for i, end := range ends {
		unwatches[i] = context.AfterFunc(end, func() { time.AfterFunc(linger, cancel) })
	}
	return later, func() {
		for _, unwatch := range unwatches {
			unwatch()
		}
		cancel()
	}
}
