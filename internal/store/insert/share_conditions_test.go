package insert_test

// Guarantee 1. A rule that helps shares under one condition can harm them under another. So this test has all known
// conditions, and runs the same calls twice under each: once with shares, and once alone. All times are simulated.

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
)

const (
	// callGap gives about 100 calls a second. It is odd, so that no call begins at the same moment as another event.
	callGap  = 10*time.Millisecond + 7*time.Microsecond
	deadline = time.Second
	load     = 400 // calls

	// These are the promises of share.go.
	placeWait = 50 * time.Millisecond // a share waits at most so long for its place
	openTime  = time.Second           // and then accepts calls for at most so long
)

// callsIn returns the most calls that begin within d.
func callsIn(d time.Duration) int { return int(d/callGap) + 1 }

// A condition is a state of the pool, the network or the server.
type condition struct {
	conns     int32
	configure func(*pgxpool.Config)
	run       func(*service) // brings the condition about, and makes the calls
	compare   func(t *testing.T, shared, alone outcome)
}

func TestSharedCallsKeepUpWithCallsThatGoAloneUnderEachKnownCondition(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]condition{
		"a busy pool with waits of 200 ms":         busyPool(200 * time.Millisecond),
		"a busy pool with waits of 600 ms":         busyPool(600 * time.Millisecond),
		"a slow disk and a small pool":             slowDisk(4),
		"a slow disk and a large pool":             slowDisk(40),
		"a distant server and a small pool":        distantServer(4),
		"a distant server and a large pool":        distantServer(40),
		"hanging dials":                            hanging(func(b *behaviour) { b.hangingDials = hangs }),
		"hanging inserts":                          hanging(func(b *behaviour) { b.hangingInserts = hangs }),
		"hanging pings in a busy pool":             hangingInBusyPool(),
		"a locked table that delays a preparation": lockedTable(pgx.QueryExecModeCacheStatement),
		"a locked table that delays an insert":     lockedTable(pgx.QueryExecModeExec),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			shared, alone := c.outcome(t, false), c.outcome(t, true)
			t.Logf("shared: %+v", shared)
			t.Logf("alone:  %+v", alone)
			c.compare(t, shared, alone)
		})
	}
}

func (c condition) outcome(t *testing.T, alone bool) (o outcome) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, c.conns, c.configure)
		s.alone = alone
		c.run(s)
		o = s.outcome()
	})
	return o
}

// keepBusy starts queries of the application, each of which waits so long for the pool.
func (s *service) keepBusy(wait time.Duration) (stop func()) {
	const query = 50 * time.Millisecond
	ctx, stop := context.WithCancel(s.t.Context())
	conns := time.Duration(s.pool.Stat().MaxConns())
	for range conns * (wait + query) / query {
		go func() {
			for ctx.Err() == nil {
				_ = s.pool.AcquireFunc(ctx, func(*pgxpool.Conn) error { // it fails only after stop
					time.Sleep(query)
					return nil
				})
			}
		}()
		time.Sleep(query / conns)
	}
	return stop
}

// A call must wait for the pool only once, and not first for the share before its own.
func busyPool(wait time.Duration) condition {
	return condition{
		conns: 10,
		run: func(s *service) {
			defer s.keepBusy(wait)()
			s.call(load, callGap, deadline)
			s.running.Wait()
		},
		compare: func(t *testing.T, shared, alone outcome) {
			require.Zero(t, alone.Failed)
			require.Zero(t, shared.Failed)
			require.LessOrEqual(t, shared.Longest, alone.Longest+placeWait, "a call has waited twice")
			require.Less(t, shared.Statements, alone.Statements/2)
		},
	}
}

// If each few calls queued with a statement of their own, that queue would grow until the calls time out.
func slowDisk(conns int32) condition {
	return condition{
		conns: conns,
		run: func(s *service) {
			s.with(func() { s.commit = 300 * time.Millisecond })
			s.call(load, callGap, deadline)
		},
		compare: func(t *testing.T, shared, alone outcome) {
			require.Zero(t, shared.Failed)
			require.LessOrEqual(t, shared.Longest, alone.Longest+placeWait)
			require.Less(t, shared.Statements, load/2)
		},
	}
}

// A preparation takes longer than a shared statement may wait for the table, and each repetition would be equally slow.
func distantServer(conns int32) condition {
	return condition{
		conns: conns,
		run: func(s *service) {
			s.with(func() { s.roundTrip = 300 * time.Millisecond })
			s.call(load, callGap, 2*deadline)
		},
		compare: func(t *testing.T, shared, alone outcome) {
			require.Zero(t, shared.Failed)
			require.Zero(t, shared.Repeated)
			require.LessOrEqual(t, shared.Longest, alone.Longest+placeWait)
			require.Less(t, shared.RoundTrips, load/2)
		},
	}
}

const hangs = 10 // more than the places that need no long pause

// A connection that hangs must fail only the calls of one share.
func hanging(begin func(*behaviour)) condition {
	return condition{
		conns: 40,
		run: func(s *service) {
			s.with(func() { s.commit = 200 * time.Millisecond }) // so that the calls are always a crowd
			s.call(100, callGap, deadline)
			s.with(func() { begin(&s.behaviour) })
			s.pool.Reset() // so that dials follow
			s.call(300, callGap, deadline)
		},
		compare: func(t *testing.T, shared, alone outcome) {
			require.Equal(t, hangs, alone.Failed)
			require.Greater(t, shared.Failed, hangs, "no share has met a hang")
			require.LessOrEqual(t, shared.Failed, hangs*callsIn(placeWait))
		},
	}
}

// A share in a full pool cannot tell a hang from its wait, so it loses more calls. But it must not collect all later ones.
func hangingInBusyPool() condition {
	const hangs = 3 // two of them can meet calls that have a place of their own
	return condition{
		conns: 40,
		configure: func(c *pgxpool.Config) {
			c.ShouldPing = func(ctx context.Context, _ pgxpool.ShouldPingParams) bool { return ctx.Value(callKey{}) != nil }
		},
		run: func(s *service) {
			defer s.keepBusy(200 * time.Millisecond)()
			s.with(func() { s.commit = 200 * time.Millisecond }) // so that the calls are always a crowd
			s.call(100, callGap, deadline)
			s.with(func() { s.hangingPings = hangs })
			s.call(load, callGap, deadline)
			s.running.Wait()
		},
		compare: func(t *testing.T, shared, alone outcome) {
			require.Equal(t, hangs, alone.Failed)
			require.Greater(t, shared.Failed, hangs, "no share has met a hang")
			require.LessOrEqual(t, shared.Failed, hangs*callsIn(placeWait+openTime))
		},
	}
}

// One patient call keeps a statement alive, which must not insert the jobs of the calls that have timed out.
func lockedTable(mode pgx.QueryExecMode) condition {
	return condition{
		conns:     40,
		configure: func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = mode },
		run: func(s *service) {
			s.with(func() { s.lockedUntil = time.Now().Add(3 * time.Second) })
			for range 20 {
				s.call(3, callGap, deadline)
				s.call(2, callGap, time.Hour)
			}
		},
		compare: func(t *testing.T, shared, alone outcome) {
			require.Equal(t, 20*3, alone.Failed)
			require.Equal(t, alone.Failed, shared.Failed)
			require.Zero(t, alone.LeftBehind)
			require.Zero(t, shared.LeftBehind)
			require.NotZero(t, shared.Repeated, "no share has met the lock")
		},
	}
}
