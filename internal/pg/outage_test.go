package pg_test

// PostgreSQL restarts, fails over, kills backends, is away for a while or at the
// start. The worker continues by itself, uses no attempt for it, and logs one line for each
// change.

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// Restarts under load, also by an immediate stop, as in a crash of the server.
func TestRestartsUnderLoadLoseNothing(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	r, server := harness.Private(t)
	s := r.Drowsy(nil, "a")
	f := r.Feed("a")
	for _, mode := range []string{"fast", "immediate", "fast"} {
		for range 50 {
			harness.Await(t, s.Began)
		}
		require.NoError(t, server.Restart(mode))
		r.Back()
	}
	r.Pool.Reset()
	f.AllSucceed()
	require.LessOrEqual(t, r.Outages(), 3, "one line for each time that it went away")
}

// Backends that are killed (57P01) again and again cost no attempt and no job.
func TestKilledBackendsAreReplaced(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	s := r.Drowsy(nil, "a")
	f := r.Feed("a")
	for range 20 {
		for range 10 {
			harness.Await(t, s.Began)
		}
		r.Until(func() bool { // the pool's connections are killed as well
			_, err := r.Pool.Exec(t.Context(), `select pg_terminate_backend(pid) from pg_stat_activity where datname = current_database() and pid <> pg_backend_pid()`)
			return err == nil
		}, "they are killed")
	}
	r.Pool.Reset()
	f.AllSucceed()
	r.Outages()
}

// Away at the start, and once more later: one line for each change, and no storm of
// connections.
func TestAwayAtTheStartAndLater(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	r := harness.NewRig(t)
	// The proxy cannot count attempts: when a connection breaks, pgx opens another one for a cancel request.
	var attempts atomic.Int64
	far, proxy := r.BehindWith(func(c *pgxpool.Config) {
		c.BeforeConnect = func(context.Context, *pgx.ConnConfig) error { attempts.Add(1); return nil }
	})
	// Each loop has two attempts before it takes turns, and the first turn is immediate. A slow machine only makes
	// the pauses longer.
	takeTurns := func(loops int64, outage func()) {
		t.Helper()
		const turns, shortestPause = 4, 350 * time.Millisecond
		since := time.Now()
		attempts.Store(0)
		outage()
		far.Until(func() bool { return attempts.Load() >= 2*loops+1+turns }, "it is tried again")
		require.GreaterOrEqual(t, time.Since(since), turns*shortestPause)
	}

	var s *harness.Sleeper
	proxy.Refuse(true)
	takeTurns(1, func() { s = far.Drowsy(&rebase.WorkerOptions{PollInterval: harness.NoPolls}, "a") })
	require.Len(t, far.Log.Matching("can't be reached"), 1)
	id := harness.One(t)(r.Q.Enqueue(t.Context(), "a", nil, nil))
	proxy.Refuse(false)
	s.Starts(id)
	s.Sleeps()
	require.Len(t, far.Log.Matching("the database is back"), 1)

	takeTurns(3, func() {
		harness.Kill(proxy)
		s.RenewNow()
	})
	far.Until(func() bool { return len(far.Log.Matching("can't be reached")) == 2 }, "the worker logs it again")
	proxy.Refuse(false)
	s.Starts(harness.One(t)(r.Q.Enqueue(t.Context(), "a", nil, nil)))
	s.Sleeps()
	require.Equal(t, 2, far.Outages())
	require.Empty(t, far.Log.Matching("LISTEN"), "that has been logged already")
}

// Connections that broke while they were idle are not an outage: each is replaced when it is
// needed, and nothing is logged.
func TestConnectionsThatBrokeWhileIdleAreReplaced(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	far, proxy := r.Behind()
	s := far.Sleeper(nil, "a")
	proxy.Cut()
	s.RenewNow()
	s.Starts(harness.One(t)(r.Q.Enqueue(t.Context(), "a", nil, nil)))
	s.Sleeps()
	require.Empty(t, far.Log.Matching("WARN"))
	require.Empty(t, far.Log.Matching("ERROR"))
}

// After a failover the connections lead to a read-only standby (25006). They are dropped and
// replaced until one leads to a primary.
func TestAReadOnlyStandbyIsLeft(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r, server := harness.Private(t)
	s := r.Drowsy(&rebase.WorkerOptions{PollInterval: harness.NoPolls}, "a")
	r.Until(s.Asleep, "the worker is asleep")
	signal := filepath.Join(harness.Ask[string](r, `show data_directory`), "standby.signal")
	require.NoError(t, server.Stop("fast"))
	require.NoError(t, os.WriteFile(signal, nil, 0o644))
	require.NoError(t, server.Restart("fast"))
	r.Back()
	require.True(t, harness.Ask[bool](r, `select pg_is_in_recovery()`))
	s.RenewNow()
	r.Until(func() bool {
		err := s.Ready(t.Context())
		return err != nil && strings.Contains(err.Error(), "use the address of the primary")
	}, "it is noticed")
	logged := func(what string) int {
		log, err := server.Log()
		require.NoError(t, err)
		return strings.Count(log, what)
	}
	r.Until(func() bool { return logged("cannot set transaction read-write mode during recovery") > 0 }, "the worker has tried the standby")
	before := logged("connection authorized")
	r.Until(func() bool { return logged("connection authorized") > before+2 }, "it makes new connections, which may lead elsewhere")
	require.Empty(t, r.Log.Matching("ERROR rebase:"), "a standby is no error of the statements")
	require.Empty(t, r.Log.Matching("the database is back"))
	_, err := r.Q.Enqueue(t.Context(), "a", nil, nil)
	require.ErrorContains(t, err, "25006")
	require.ErrorContains(t, err, "target_session_attrs=read-write")
	require.ErrorContains(t, r.Q.PauseTask(t.Context(), "a"), "target_session_attrs=read-write")
	require.True(t, harness.Ask[bool](r, `select pg_promote()`))
	var id int64
	r.Until(func() bool {
		done, err := r.Q.Enqueue(t.Context(), "a", nil, nil)
		id = done.ID
		return err == nil
	}, "it can be written again")
	s.Starts(id)
	s.Sleeps()
	require.Equal(t, 1, r.Outages())
}

// A server that refuses writes with 25006 is no place for a worker: that connection is closed,
// and new ones are tried until one can write.
func TestAReadOnlyTransactionEndsTheConnection(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	far, proxy := r.Behind()
	s := far.Sleeper(nil, "a")
	r.Exec(`create function refuse() returns trigger language plpgsql as
		$$ begin raise exception 'cannot execute UPDATE in a read-only transaction' using errcode = '25006'; end $$`)
	r.Exec(`create trigger refuse before update on rebase.jobs for each row execute function refuse()`)
	before := proxy.Accepted()
	id := r.Enqueue("a", nil)
	r.Until(func() bool { return proxy.Accepted() >= before+3 }, "new connections are made, though none broke")
	require.Len(t, far.Log.Matching("ERROR rebase: the database refuses the worker's statements"), 1)
	require.Empty(t, far.Log.Matching("the database is back"))
	r.Exec(`drop trigger refuse on rebase.jobs`)
	s.Starts(id)
	require.Equal(t, 1, r.Ends(id, rebase.StatusSucceeded).Runs)
	s.Sleeps()
}

// A session that locks the table for a moment, or a row at the wrong instant, does no harm: the
// claim that lock_timeout has ended is sent again, and nothing is logged.
func TestAClaimThatMeetsALockIsSentAgain(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	s := r.Sleeper(nil, "a")
	tx, err := r.Pool.Begin(t.Context())
	require.NoError(t, err)
	id := harness.One(t)(r.Q.EnqueueTx(t.Context(), tx, "a", nil, nil))
	_, err = tx.Exec(t.Context(), "lock table rebase.paused in access exclusive mode")
	require.NoError(t, err)
	r.Q.Wake()
	r.LockTimesOut()
	r.LockTimesOut()
	require.NoError(t, tx.Commit(t.Context()))
	s.Starts(id)
	require.Empty(t, r.Log.Matching("WARN"))
	require.Empty(t, r.Log.Matching("ERROR"))
}

// Nothing is logged either when the deletion of old jobs is the first to find the broken
// connection.
func TestAConnectionThatBrokeWhileIdleIsNoSlowRetention(t *testing.T) {
	t.Parallel()
	far, proxy := harness.NewRig(t).Behind()
	w := far.Worker(nil)
	w.Register("a", harness.Succeed, nil)
	s := stepper.NewStepper(t.Context(), w)
	t.Cleanup(s.Close)
	require.NoError(t, s.Renew())
	proxy.Cut()
	require.Error(t, s.Purge())
	require.Empty(t, far.Log.Matching("WARN"))
	require.NoError(t, s.Purge())
}
