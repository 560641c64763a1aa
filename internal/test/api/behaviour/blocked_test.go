package behaviour_test

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Guarantee 19. The user's logger and Backoff do not run on the loops that renew leases, record results and end attempts.

// A blockedLog passes its lines to the rig's log after unblock was called.
type blockedLog struct {
	*harness.Logbook
	open    chan struct{}
	unblock func()
}

func newBlockedLog() *blockedLog {
	l := &blockedLog{Logbook: &harness.Logbook{Next: slog.DiscardHandler}, open: make(chan struct{})}
	l.unblock = sync.OnceFunc(func() { close(l.open) })
	return l
}

func (l *blockedLog) WithAttrs([]slog.Attr) slog.Handler { return l }

func (l *blockedLog) Handle(ctx context.Context, r slog.Record) error {
	<-l.open
	return l.Logbook.Handle(ctx, r)
}

func TestABlockedLogStopsNoResultRenewalOrTimeout(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	log := newBlockedLog()
	defer log.unblock()
	w := r.Worker(&rebase.WorkerOptions{Logger: slog.New(log), MaxAttempts: 1})
	w.Register("good", harness.Succeed, nil)
	w.Register("bad", func(context.Context, *rebase.Job) error { return harness.ErrBoom }, nil)
	began := make(chan struct{}, 2)
	w.Register("hangs", func(ctx context.Context, job *rebase.Job) error {
		began <- struct{}{}
		return harness.UntilDone(ctx, job)
	}, nil)
	running := r.Start(w)

	r.Ends(r.Enqueue("bad", nil), rebase.StatusFailed)
	r.Ends(r.Enqueue("good", nil), rebase.StatusSucceeded)
	for range 2 {
		id := r.Enqueue("hangs", nil)
		harness.Await(t, began)
		lease := harness.Ask[time.Time](r, `select max(locked_until) from rebase.claims`)
		r.RenewUntil(w, func() bool {
			return harness.Ask[bool](r, `select max(locked_until) > $1 from rebase.claims`, lease)
		}, "the lease is renewed")
		harness.TimeOut(w)
		r.Ends(id, rebase.StatusFailed)
	}

	running.Cancel()
	r.Until(func() bool { return harness.Ask[int](r, `select count(*) from rebase.workers`) == 0 }, "only the log is left")
	log.unblock()
	require.NoError(t, running.Stop())
	require.Len(t, log.Matching("failed for good"), 3)
	require.Len(t, log.Matching("worker stopped"), 1)
}

func TestRunReturnsWhileItsLogBlocks(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	for _, database := range []string{"there", "away", "never there"} {
		t.Run(database, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			far, proxy := r.Behind()
			log := newBlockedLog()
			defer log.unblock()
			proxy.Refuse(database == "never there")
			running := far.Handle("x", &rebase.WorkerOptions{Logger: slog.New(log), ShutdownTimeout: 100 * time.Millisecond}, harness.Succeed)
			if database == "never there" {
				r.Until(func() bool { return proxy.Accepted() > 2 }, "the worker has failed to connect")
			} else {
				r.Ends(r.Enqueue("x", nil), rebase.StatusSucceeded)
			}
			proxy.Stall(database == "away")
			defer proxy.Cut()
			if err := running.Stop(); err != nil {
				require.ErrorAs(t, err, new(*rebase.ShutdownError), "the reply to the result may be missing")
			}
		})
	}
}

func TestALoggerThatKeepsUpHasAllLinesOfABurstWhenRunOnceReturns(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	log := newBlockedLog()
	log.unblock()
	r.EnqueueMany("x", 3000, nil)
	r.Once("x", &rebase.WorkerOptions{Logger: slog.New(log), MaxAttempts: 1}, func(context.Context, *rebase.Job) error {
		return errors.New("refused")
	})
	require.Len(t, log.Matching("failed for good"), 3000)
	require.Len(t, log.Matching("worker stopped"), 1)
}

func TestABackoffThatBlocksDelaysOnlyItsOwnJob(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	called, release := make(chan struct{}, 10), make(chan struct{})
	defer close(release)
	began, ended := make(chan struct{}, 10), make(chan struct{})
	defer close(ended)
	deaf := func(context.Context, *rebase.Job) error {
		began <- struct{}{}
		<-ended
		return nil
	}
	w := r.Worker(&rebase.WorkerOptions{MaxAttempts: 1})
	w.Register("blocks", deaf, &rebase.TaskOptions{Backoff: func(int) time.Duration {
		called <- struct{}{}
		<-release
		return time.Hour
	}})
	w.Register("other", deaf, nil)
	r.Start(w)
	r.Enqueue("blocks", nil)
	harness.Await(t, began)
	harness.TimeOut(w)
	harness.Await(t, called)

	other := r.Enqueue("other", nil)
	harness.Await(t, began)
	harness.TimeOut(w)
	r.Ends(other, rebase.StatusFailed)
}
