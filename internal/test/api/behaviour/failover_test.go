package behaviour_test

import (
	"context"
	"runtime"
	"strings"
	"testing"
	"time"
	"weak"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// An asynchronous standby that takes over lacks what the old primary committed last. Here SQL takes
// that back, and a restart simulates the takeover: to a worker both are another server. With a real
// standby it is done by internal/test/faults/torture.

// The standby has no record of the claim, and gives the job out as in its first run, to the same
// worker. The handler of the lost claim is notified, although the new claim is renewed under the job's
// id.
func TestAWorkerThatClaimsAgainWhatAFailoverLostEndsItsFirstRun(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	type run struct {
		ctx context.Context
		job rebase.Job
	}
	runs, release := make(chan run, 10), make(chan struct{})
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 2, VisibilityTimeout: harness.SteadyLease.VisibilityTimeout})
	w.Register("x", func(ctx context.Context, job *rebase.Job) error {
		runs <- run{ctx, *job}
		<-release
		return nil
	}, nil)
	s := r.Start(w)
	id := r.Enqueue("x", nil)
	stale := harness.Await(t, runs)
	stepper.Of(w).HoldsOfAnotherServer()
	r.Exec(`
with gone as (delete from rebase.claims)
update rebase.jobs set status = 'pending', fence = 0, attempts = 0, runs = 0, locked_by = null, locked_until = null, started_at = null where id = $1`, id)
	r.Exec(`notify rebase_jobs, 't:x'`) // before the next renewal, which would find out as well
	again := harness.Await(t, runs)
	require.Equal(t, 1, again.job.Runs)
	harness.Await(t, stale.ctx.Done())
	require.ErrorIs(t, context.Cause(stale.ctx), rebase.ErrLeaseLost)
	require.NoError(t, again.ctx.Err())
	close(release)
	r.Ends(id, rebase.StatusSucceeded)
	require.NoError(t, s.Stop())
}

// A confirmed result is lost, so its job is running again, by a claim that the worker still holds for another job. The worker
// gives it back as soon as it meets the new server, and not when the lease ends.
func TestAJobWhoseResultAFailoverLostRunsAgainSoon(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r, server := harness.Private(t)
	first, second := r.Enqueue("x", nil), r.Enqueue("x", nil)
	release := make(chan struct{})
	began := make(chan int64, 10)
	r.Handle("x", &rebase.WorkerOptions{Concurrency: 3, VisibilityTimeout: time.Hour}, func(_ context.Context, job *rebase.Job) error {
		if began <- job.ID; job.ID == second {
			<-release
		}
		return nil
	})
	harness.Await(t, began)
	harness.Await(t, began)
	r.Ends(first, rebase.StatusSucceeded)
	require.Equal(t, 1, harness.Ask[int](r, `select count(*)::int from rebase.claims where ids @> $1`, []int64{first, second}), "one claim has brought both")
	r.Exec(`update rebase.jobs set status = 'running', fence = -fence, finished_at = null, locked_until = now() + interval '1 hour' where id = $1`, first)
	require.NoError(t, server.Restart("immediate"))
	r.Back()
	require.Equal(t, first, harness.Await(t, began))
	require.Equal(t, 1, r.Ends(first, rebase.StatusSucceeded).Attempts)
	require.Equal(t, rebase.StatusRunning, r.Job(second).Status)
	r.Logged(1, "WARN", "a change of the server has lost results", "count=1")
	require.Empty(t, r.Log.Matching("whose worker is gone"))
	close(release)
	require.Equal(t, 1, r.Ends(second, rebase.StatusSucceeded).Attempts)
}

// Guarantee 3. A worker recognises another server by the time of its start, which this test changes in the statements.
func TestAWorkerThatMeetsAnotherServerResetsThePoolAndGivesBackJobsWithLostResults(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	start := "pg_postmaster_start_time()"
	service := r.TracingRounds(func(_ *pgx.Conn, round []*pgx.QueuedQuery) {
		for _, statement := range round {
			statement.SQL = strings.ReplaceAll(statement.SQL, "pg_postmaster_start_time()", start)
		}
	})
	s := harness.NewStepper(t, service.Pool, nil, "x")
	r.EnqueueMany("x", 2, nil)
	holds, err := s.Claim("x", 2, false, false)
	require.NoError(t, err)
	s.Begin(holds[0])
	s.Finish(holds[0], nil)
	require.NoError(t, s.Record())
	require.NoError(t, service.Pool.Ping(t.Context()))

	r.Exec(`update rebase.jobs set status = 'running', fence = -fence, finished_at = null, locked_until = now() + interval '1 hour' where id = $1`, holds[0].ID)
	r.Exec(`update rebase.jobs set expires_at = now() where id = $1`, holds[0].ID)
	start = "to_timestamp(1)"
	require.NoError(t, s.Renew())
	require.Zero(t, service.Pool.Stat().IdleConns())
	require.NoError(t, s.FindLost())
	require.Equal(t, rebase.StatusPending, r.Status(holds[0].ID))
	require.Equal(t, 1, r.Count(`expires_at = updated_at + '5 min'`), "the job had begun before its expiry")
	require.Equal(t, rebase.StatusRunning, r.Status(holds[1].ID))
}

// The jobs of a claim are freed when they have ended, whether the worker continues to claim or is idle.
func TestAWorkerKeepsNoJobThatHasEnded(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	const n = 200 // claimed many at a time
	seen := make(chan weak.Pointer[rebase.Job], n)
	r.Handle("x", nil, func(_ context.Context, job *rebase.Job) error {
		seen <- weak.Make(job)
		return nil
	})
	run := func() (first weak.Pointer[rebase.Job]) {
		r.EnqueueMany("x", n, nil)
		first = harness.Await(t, seen)
		for range n - 1 {
			harness.Await(t, seen)
		}
		return first
	}
	first := run()
	run()
	last := run()
	r.Until(func() bool {
		runtime.GC()
		return first.Value() == nil
	}, "the first job is collected")
	r.Until(func() bool {
		runtime.GC()
		return last.Value() == nil
	}, "the jobs of the last claims are collected")
}

// A server that hangs closes no connection, so the user's pool keeps its dead connections. Without a reset, handlers take
// them after the failover, and hang until Timeout.
func TestHandlersGetNoConnectionsOfTheServerThatHungBeforeTheFailover(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	r, server := harness.Private(t)
	far, proxy := r.BehindWith(func(c *pgxpool.Config) { c.MaxConns = 4 })
	w := far.Worker(&rebase.WorkerOptions{VisibilityTimeout: 3 * time.Second, Concurrency: 4})
	w.Register("x", func(ctx context.Context, _ *rebase.Job) error {
		_, err := far.Pool.Exec(ctx, "select")
		return err
	}, nil)
	far.Start(w)
	before := r.EnqueueMany("x", 4, nil)
	r.Until(func() bool { return r.Count("status = 'succeeded'") == len(before) }, "the worker knows the server")
	var conns []*pgxpool.Conn
	for range 4 {
		conn, err := far.Pool.Acquire(t.Context())
		require.NoError(t, err)
		conns = append(conns, conn)
	}
	for _, conn := range conns {
		conn.Release()
	}
	require.EqualValues(t, 4, far.Pool.Stat().IdleConns())
	proxy.BlackHole(true)
	require.NoError(t, server.Restart("immediate"))
	r.Pool.Reset()
	r.Back()
	proxy.BlackHole(false) // for new connections
	r.EnqueueMany("x", 4, nil)
	r.Until(func() bool { return r.Count("status = 'succeeded'") == 2*len(before) }, "handlers work")
}
