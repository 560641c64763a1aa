package listener_test

// The LISTEN connection. Which one it is, how it proves that it is of use, and
// what happens when it isn't, or no longer.

import (
	"bytes"
	"context"
	"errors"
	"net"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// named is the pool's address with an application name.
func named(r *harness.Rig, name string) string {
	u, err := url.Parse(r.Pool.Config().ConnString())
	require.NoError(r.T, err)
	q := u.Query()
	q.Set("application_name", name)
	u.RawQuery = q.Encode()
	return u.String()
}

// holdersSQL returns the application names of the sessions that hold sleep locks here.
const holdersSQL = `select coalesce(string_agg(a.application_name, ','), '') from pg_stat_activity a
where a.datname = current_database() and a.pid in (select l.pid from pg_locks l where l.locktype = 'advisory' and l.classid = 7236 and l.mode = 'ShareLock')`

// A Listen func, else a URL, else DATABASE_DIRECT_URL, else the pool's own address. A URL
// may have a pool's parameters, which aren't the server's.
func TestWhereToListen(t *testing.T) {
	pgtest.InRaceCheck(t)
	r := harness.NewRig(t)
	dial := func(ctx context.Context) (*pgx.Conn, error) { return pgx.Connect(ctx, named(r, "func")) }
	t.Setenv("DATABASE_DIRECT_URL", named(r, "environment")+"&pool_min_conns=1")
	for want, opts := range map[string]*rebase.WorkerOptions{
		"func":        {Listen: dial, ListenURL: named(r, "option")},
		"option":      {ListenURL: named(r, "option") + "&pool_max_conns=4"},
		"environment": {},
	} {
		s := r.Sleeper(opts, "a")
		require.Equal(t, want, harness.Ask[string](r, holdersSQL))
		require.NoError(t, s.Stop())
		r.Until(func() bool { return r.Locks() == 0 }, "its connection is gone")
	}
}

// A worker makes three connections, each as the pool would: through BeforeConnect,
// which may fetch a password, and AfterConnect, which may set a role. None is the pool's.
func TestConnectionsAreMadeAsThePoolsAre(t *testing.T) {
	t.Parallel()
	var before, after atomic.Int32
	r := harness.NewRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) {
		c.MaxConns = 1
		c.BeforeConnect = func(context.Context, *pgx.ConnConfig) error { before.Add(1); return nil }
		c.AfterConnect = func(context.Context, *pgx.Conn) error { after.Add(1); return nil }
	}))
	require.NoError(t, r.Pool.Ping(t.Context()))
	held, err := r.Pool.Acquire(t.Context()) // all that the pool has
	require.NoError(t, err)
	b, a := before.Load(), after.Load()
	s := r.Sleeper(nil, "a")
	require.Equal(t, b+3, before.Load())
	require.Equal(t, a+3, after.Load())
	held.Release()
	s.Starts(harness.One(t)(r.Elsewhere(rebase.Gated).Enqueue(t.Context(), "a", nil, nil)))
}

// A pool with its own notification handler does not keep a worker from receiving notifications.
func TestAPoolsOwnNotificationHandlerIsNotInTheWay(t *testing.T) {
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) {
		c.ConnConfig.OnNotification = func(*pgconn.PgConn, *pgconn.Notification) {}
	}))
	s := r.Sleeper(nil, "a")
	s.Starts(harness.One(t)(r.Elsewhere(rebase.Gated).Enqueue(t.Context(), "a", nil, nil)))
}

// A connection of the user's that keeps them to itself is of no use, and no harm.
func TestAListenFuncThatKeepsNotificationsToItselfIsNoticed(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	config := r.Pool.Config().ConnConfig
	config.OnNotification = func(*pgconn.PgConn, *pgconn.Notification) {}
	s := r.Drowsy(&rebase.WorkerOptions{PollInterval: 100 * time.Millisecond, Listen: func(ctx context.Context) (*pgx.Conn, error) {
		return pgx.ConnectConfig(ctx, config)
	}}, "a")
	r.Until(func() bool { return len(r.Log.Matching("WARN", "LISTEN does not work")) == 1 }, "the worker logs it")
	s.Starts(harness.One(t)(r.Elsewhere(rebase.Gated).Enqueue(t.Context(), "a", nil, nil)))
}

// The listener is never in a transaction.
func TestASleeperIsInNoTransaction(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Sleeper(&rebase.WorkerOptions{ListenURL: named(r, "ear")}, "a")
	require.Equal(t, "idle", harness.Ask[string](r, `select state from pg_stat_activity where application_name = 'ear' and datname = current_database() and xact_start is null`))
}

// A connection to another database receives no notifications, like one through a transaction
// pooler. The worker logs this once, and finds the jobs by polling.
func TestAUselessListenIsNoticedAndSaidOnce(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	other := pgtest.Empty(t)
	s := r.Drowsy(&rebase.WorkerOptions{PollInterval: 100 * time.Millisecond, ListenURL: pgtest.URL(t, other)}, "a")
	r.Until(func() bool { return len(r.Log.Matching("LISTEN does not work")) == 1 }, "the worker logs it")
	require.Len(t, r.Log.Matching("WARN", "polling", "no notification arrives", "ListenURL"), 1)
	for range 3 {
		s.Starts(harness.One(t)(r.Elsewhere(rebase.Gated).Enqueue(t.Context(), "a", nil, nil)))
	}
	require.Zero(t, r.Locks(), "a worker that receives no notifications makes no enqueue notify it")
	require.Len(t, r.Log.Matching("LISTEN does not work"), 1)
}

// While the connection is refused the worker polls. It logs each change once.
func TestARefusedListenIsTriedAgain(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	var refused atomic.Bool
	var tries atomic.Int32
	refused.Store(true)
	s := r.Drowsy(&rebase.WorkerOptions{PollInterval: 100 * time.Millisecond, Listen: func(ctx context.Context) (*pgx.Conn, error) {
		if tries.Add(1); refused.Load() {
			return nil, errors.New("refused")
		}
		return pgx.Connect(ctx, named(r, "ear"))
	}}, "a")
	r.Until(func() bool { return len(r.Log.Matching("WARN", "LISTEN does not work", "refused")) == 1 }, "the worker logs it")
	s.Starts(harness.One(t)(r.Elsewhere(rebase.Gated).Enqueue(t.Context(), "a", nil, nil)))
	before := tries.Load()
	r.Until(func() bool { return tries.Load() >= before+2 }, "it is tried again")
	refused.Store(false)
	s.Sleeps()
	require.Len(t, r.Log.Matching("LISTEN does not work"), 1)
	require.Len(t, r.Log.Matching("LISTEN works again"), 1)
	s.Starts(harness.One(t)(r.Elsewhere(rebase.Gated).Enqueue(t.Context(), "a", nil, nil)))
}

// A worker that continued to sleep would never find the job, because a Sleeper has no fallback poll.
func TestASleeperPollsIfItsListenBreaksAndStaysDown(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	far, proxy := r.Behind()
	s := r.Sleeper(&rebase.WorkerOptions{PollInterval: 100 * time.Millisecond, Listen: func(ctx context.Context) (*pgx.Conn, error) {
		return pgx.ConnectConfig(ctx, far.Pool.Config().ConnConfig)
	}}, "a")
	harness.Kill(proxy)
	r.Until(func() bool { return !s.Locked() }, "the worker no longer relies on its locks")
	s.Starts(harness.One(t)(r.Elsewhere(rebase.Gated).Enqueue(t.Context(), "a", nil, nil)))
}

// A half-open connection, where packets vanish, is noticed by a ping that doesn't
// come back. Meanwhile the worker polls, and when the network is back it receives notifications
// again. This also holds when renewals, which send the pings, are more frequent than the
// worker's patience is long.
func TestAHalfOpenListenIsNoticed(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	for _, lease := range []time.Duration{5 * time.Minute, 3 * time.Second} {
		t.Run(lease.String(), func(t *testing.T) {
			t.Parallel()
			halfOpen(t, lease)
		})
	}
}

func halfOpen(t *testing.T, lease time.Duration) {
	r := harness.NewRig(t)
	far, proxy := r.Behind()
	s := r.Sleeper(&rebase.WorkerOptions{VisibilityTimeout: lease, PollInterval: 100 * time.Millisecond, Listen: func(ctx context.Context) (*pgx.Conn, error) {
		return pgx.ConnectConfig(ctx, far.Pool.Config().ConnConfig)
	}}, "a")
	proxy.BlackHole(true)
	s.RenewNow() // the ping goes out by another connection
	r.UntilWithoutHeartbeats(func() bool { return !s.Listening() }, "it is noticed")
	s.Starts(harness.One(t)(r.Elsewhere(rebase.Gated).Enqueue(t.Context(), "a", nil, nil)))
	proxy.BlackHole(false)
	s.Sleeps()
	s.Starts(harness.One(t)(r.Elsewhere(rebase.Gated).Enqueue(t.Context(), "a", nil, nil)))
	require.LessOrEqual(t, len(r.Log.Matching("LISTEN does not work")), 1)
}

// The connection is killed again and again; there is one at a time, and a job is
// never later than the poll.
func TestAKilledListenComesBack(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	r := harness.NewRig(t)
	far, proxy := r.Behind()
	s := r.Sleeper(&rebase.WorkerOptions{PollInterval: time.Second, Listen: func(ctx context.Context) (*pgx.Conn, error) {
		return pgx.ConnectConfig(ctx, far.Pool.Config().ConnConfig)
	}}, "a")
	q := r.Elsewhere(rebase.Gated)
	const kills = 50
	for range kills {
		var killed int
		r.Until(func() bool { // frequent wake-ups can make the worker release its locks for a while
			killed = harness.Ask[int](r, `select count(pg_terminate_backend(l.pid))::int from pg_locks l join pg_database d on d.oid = l.database
				where d.datname = current_database() and l.locktype = 'advisory' and l.classid = 7236 and l.mode = 'ShareLock'`)
			return killed > 0
		}, "the worker holds its locks")
		require.Equal(t, 1, killed)
		s.Starts(harness.One(t)(q.Enqueue(t.Context(), "a", nil, nil)))
		s.Sleeps()
	}
	require.GreaterOrEqual(t, proxy.Accepted(), kills+1)
	r.Until(func() bool { return proxy.Conns() == 1 }, "one connection is left")
	require.Empty(t, r.Log.Matching("WARN"), "it came back each time before that was worth a line")
}

// All workers of a database receive each other's pings. Those of others are no answer to one's
// own, nor do they put it in doubt: with two workers both keep their LISTEN connections.
func TestPingsOfOthersMeanNothing(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	s := r.Sleeper(nil, "a")
	require.False(t, s.PingOpen())
	r.Exec(`select pg_notify('rebase_jobs', 'p:0123456789abcdef')`)
	s.Starts(harness.One(t)(r.Elsewhere(rebase.Always).Enqueue(t.Context(), "a", nil, nil))) // notifications come in order
	require.False(t, s.PingOpen(), "its last ping has been answered")
}

// As long as other workers' pings arrive they prove enough, and a worker sends none of its own,
// because all workers would receive each of them.
func TestPingsOfOthersAreProofEnough(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	s := r.Sleeper(nil, "a")
	const other = "p:0123456789abcdef"
	conn, err := r.Pool.Acquire(t.Context())
	require.NoError(t, err)
	defer conn.Release()
	_, err = conn.Exec(t.Context(), "listen rebase_jobs")
	require.NoError(t, err)
	pings := func() (n int) {
		seen := harness.Ask[time.Time](r, `select seen_at from rebase.workers`)
		s.RenewNow()
		r.Until(func() bool { return harness.Ask[time.Time](r, `select seen_at from rebase.workers`).After(seen) }, "it has renewed")
		r.Exec(`notify rebase_jobs, 'end'`) // notifications come in order
		for {
			got, err := conn.Conn().WaitForNotification(t.Context())
			require.NoError(t, err)
			switch {
			case got.Payload == "end":
				return n
			case strings.HasPrefix(got.Payload, "p:") && got.Payload != other:
				n++
			}
		}
	}
	require.Equal(t, 1, pings())
	r.Until(func() bool { return !s.PingOpen() }, "that has been answered")
	r.Exec(`select pg_notify('rebase_jobs', $1)`, other)
	s.Starts(harness.One(t)(r.Elsewhere(rebase.Always).Enqueue(t.Context(), "a", nil, nil))) // notifications come in order
	s.Sleeps()
	require.Equal(t, 0, pings())
}

// rewriting returns a Listen func whose connections replace a text in their statements by one that is not longer.
func rewriting(r *harness.Rig, text, replacement string) func(context.Context) (*pgx.Conn, error) {
	padded := replacement + strings.Repeat(" ", len(text)-len(replacement))
	return func(ctx context.Context) (*pgx.Conn, error) {
		cc := r.Pool.Config().ConnConfig
		cc.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, conn net.Conn) (net.Conn, error) {
			return rewriter{conn, []byte(text), []byte(padded)}, nil
		}
		return pgx.ConnectConfig(ctx, cc)
	}
}

type rewriter struct {
	net.Conn
	text, replacement []byte
}

func (c rewriter) Write(b []byte) (int, error) {
	return c.Conn.Write(bytes.ReplaceAll(b, c.text, c.replacement))
}

// The connection acts like a pooler that delivers notifications, and takes advisory locks on another connection of the
// server, as PgDog does.
func TestAWorkerWhoseLocksAreOnAnotherConnectionPolls(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	listen := rewriting(r, "pg_advisory_lock_shared(", "pg_catalog.int8pl(")
	s := r.Drowsy(&rebase.WorkerOptions{PollInterval: 100 * time.Millisecond, Listen: listen}, "a")
	r.Until(func() bool { return len(r.Log.Matching("LISTEN does not work", "advisory locks")) == 1 }, "it is logged")
	s.Starts(harness.One(t)(r.Elsewhere(rebase.Gated).Enqueue(t.Context(), "a", nil, nil)))
	require.False(t, s.Locked())
}
