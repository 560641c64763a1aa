package recorder_test

// Errors that a broken connection leaves and that don't identify the connection. A server that
// crashes ends its sessions one after the other, without a closing message.

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// cuts are errors of a connection that broke without a word.
var cuts = map[string]error{
	"EOF in a message": fmt.Errorf("query: %w", io.ErrUnexpectedEOF),
	"EOF":              io.EOF,
	"reset":            &net.OpError{Op: "read", Err: os.NewSyscallError("read", errors.New("connection reset by peer"))},
	"broken pipe":      &net.OpError{Op: "write", Err: os.NewSyscallError("write", errors.New("broken pipe"))},
	"database/sql":     driver.ErrBadConn,
	"deadline":         fmt.Errorf("query: %w", context.DeadlineExceeded),
	"conn closed":      fmt.Errorf("query: %w", pgconn.ErrConnClosed),
	"08006":            harness.PgError("08006"),
	"08P01":            harness.PgError("08P01"), // also what PgBouncer reports when its server has gone
	"25006":            harness.PgError("25006"),
	"connect":          &pgconn.ConnectError{Config: &pgconn.Config{Host: "another"}},
	"CompleteTx":       fmt.Errorf("complete: %w", rebase.ErrLeaseLost), // on a server that is no longer the leader
}

// failures are errors that speak of something else.
var failures = map[string]error{
	"any":  harness.ErrBoom,
	"dial": &net.OpError{Op: "dial", Err: harness.ErrBoom},
	"HTTP": &url.Error{Op: "Post", URL: "http://a", Err: io.ErrUnexpectedEOF},
	"slow": &url.Error{Op: "Post", URL: "http://a", Err: context.DeadlineExceeded},
}

// finishAll gives the stepper one job a task, with one attempt each, whose handler returns the
// error, and has it record what it will.
func finishAll(t *testing.T, r *harness.Rig, s *stepper.Stepper, errs map[string]error) map[string]int64 {
	ids := map[string]int64{}
	for name, err := range errs {
		ids[name] = r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 1})
		holds, claimErr := s.Claim("x", 1, false, false)
		require.NoError(t, claimErr)
		require.Len(t, holds, 1)
		s.Begin(holds[0])
		s.Finish(holds[0], err)
	}
	require.NoError(t, s.Record())
	return ids
}

// crash ends all sessions except this one.
func crash(t *testing.T, r *harness.Rig) {
	conn, err := pgx.ConnectConfig(t.Context(), r.Pool.Config().ConnConfig)
	require.NoError(t, err)
	defer conn.Close(context.Background())
	_, err = conn.Exec(t.Context(), "select pg_terminate_backend(pid, 10000) from pg_stat_activity where datname = current_database() and pid <> pg_backend_pid()")
	require.NoError(t, err)
	r.Pool.Reset()
}

// The handler's session is the first that a crash ends and the worker's own the last: the
// failure is not written in between.
func TestACutIsNotAFailureIfTheWorkersOwnSessionEndsAfterIt(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	s := harness.NewStepper(t, r.Pool, nil, "x")
	s.Dispatcher.FailureDelay = time.Hour // until DoubtIsOver
	require.NoError(t, s.Renew(), "it is connected")
	ids := finishAll(t, r, s, cuts)
	require.Equal(t, len(cuts), r.Count("status = 'running' and attempts = 1"), "nothing is written yet")
	crash(t, r)
	s.DoubtIsOver()
	require.Error(t, s.Record(), "it finds its session ended")
	require.NoError(t, s.Record())
	for name, id := range ids {
		require.Equal(t, 1, r.Count("id = $1 and status = 'pending' and attempts = 0 and setbacks = 1 and last_error <> ''", id), name)
	}
}

// If the worker's own session continues, the error came from another connection, and it counts
// as an attempt.
func TestACutIsAFailureIfTheWorkersOwnSessionGoesOn(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	s := harness.NewStepper(t, r.Pool, nil, "x")
	ids := finishAll(t, r, s, cuts)
	s.DoubtIsOver()
	require.NoError(t, s.Record())
	for name, id := range ids {
		require.Equal(t, 1, r.Count("id = $1 and status = 'failed' and attempts = 1 and setbacks = 0", id), name)
	}
}

// An error that is not a broken connection is recorded immediately, and counts as a failure
// even during a crash.
func TestOtherErrorsAreFailuresAtOnce(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	s := harness.NewStepper(t, r.Pool, nil, "x")
	for name, id := range finishAll(t, r, s, failures) {
		require.Equal(t, 1, r.Count("id = $1 and status = 'failed' and attempts = 1", id), name)
	}
}

// Guarantee 4. In each case, the worker's own connection has broken during the job's only attempt.
func TestWhichEndsOfAnAttemptAnOutageMakesFree(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	never := func(error) bool { return false }
	for task, c := range map[string]struct {
		cause, err       error // of the end of the context, and of the handler
		setbacks         int
		isInfrastructure func(error) bool
		outcome          string
	}{
		"the lease could not be renewed": {cause: rebase.ErrLeaseLost, err: context.Canceled, outcome: "released"},
		"a timeout":                      {cause: rebase.ErrTimeout, outcome: "setback"},
		"the last setback":               {err: io.EOF, setbacks: 24, outcome: "setback"},
		"no setback is left":             {err: io.EOF, setbacks: 25, outcome: "failed"},
		"IsInfrastructure denies it":     {err: io.EOF, isInfrastructure: never, outcome: "failed"},
	} {
		id := r.Enqueue(task, &rebase.EnqueueOptions{MaxAttempts: 1})
		r.Exec(`update rebase.jobs set setbacks = $2 where id = $1`, id, c.setbacks)
		w := r.Worker(&rebase.WorkerOptions{IsInfrastructure: c.isInfrastructure})
		w.Register(task, harness.Succeed, nil)
		s := stepper.NewStepper(t.Context(), w)
		t.Cleanup(s.Close)
		holds, err := s.Claim(task, 1, false, false)
		require.NoError(t, err)
		s.Begin(holds[0])
		s.Connectivity.Broken(pg.Lost(io.EOF))
		s.Dispatcher.Finish(holds[0].Attempt, s.Judge(c.cause, holds[0].Attempt, c.err), time.Now())
		require.NoError(t, s.Record())
		s.Disconnect()
		job := r.Job(id)
		require.Len(t, job.History, 1, task)
		require.Equal(t, c.outcome, job.History[0].Outcome, task)
	}
}

// The worker's own connection also shows that a query waited in vain in a black hole.
func TestAQueryThatTimesOutInABlackHoleIsNoFailure(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	far, proxy := r.Behind()
	id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 1})
	w := far.Worker(&rebase.WorkerOptions{VisibilityTimeout: harness.SteadyLease.VisibilityTimeout, Backoff: harness.At(time.Hour)})
	timedOut := make(chan struct{})
	w.Register("x", func(ctx context.Context, _ *rebase.Job) error {
		proxy.BlackHole(true)
		ctx, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		_, err := far.Pool.Exec(ctx, "select pg_sleep(600)")
		close(timedOut)
		return err
	}, nil)
	far.Start(w)
	harness.Await(t, timedOut)
	far.RenewUntil(w, func() bool { return len(far.Log.Matching("can't be reached")) > 0 }, "it is noticed")
	proxy.BlackHole(false)
	r.Until(func() bool {
		return r.Count("id = $1 and status = 'pending' and attempts = 0 and setbacks = 1", id) == 1
	}, "a setback")
}

// A worker that is stopped while it keeps such a failure records it.
func TestAShutdownRecordsACutThatIsKept(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 1})
	returned := make(chan struct{})
	s := r.Handle("x", nil, func(context.Context, *rebase.Job) error {
		defer close(returned)
		return io.EOF
	})
	harness.Await(t, returned)
	require.NoError(t, s.Stop())
	require.Equal(t, 1, r.Count("status = 'failed' and attempts = 1"))
}

// A handler that waited for the database until its attempt's timeout is no failure, nor is
// one whose context the local deadline had ended before.
func TestAnAttemptThatTimesOutInAnOutageIsNoFailure(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	for name, afterLease := range map[string]bool{"before the lease": false, "after it": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			far, proxy := r.Behind()
			id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 1})
			w := far.Worker(&rebase.WorkerOptions{VisibilityTimeout: 3 * time.Second, Backoff: harness.At(time.Hour)})
			release := make(chan struct{})
			defer close(release)
			w.Register("x", func(ctx context.Context, _ *rebase.Job) error {
				proxy.BlackHole(true)
				if afterLease {
					<-ctx.Done()
				}
				harness.TimeOut(w)
				<-release
				return nil
			}, nil)
			far.Start(w)
			far.Until(func() bool {
				return len(far.Log.Matching("can't be reached")) > 0 && len(far.Log.Matching("timed out")) > 0
			}, "it is noticed")
			proxy.BlackHole(false)
			r.Until(func() bool {
				return r.Count("id = $1 and status = 'pending' and attempts = 0 and setbacks = 1", id) == 1
			}, "a setback")
		})
	}
}

// A closed pool is one also among other errors.
func TestAClosedPoolAmongOthersUsesNoAttempt(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	pool, err := pgxpool.NewWithConfig(t.Context(), r.Pool.Config())
	require.NoError(t, err)
	pool.Close()
	_, err = pool.Exec(t.Context(), "select 1")
	require.Error(t, err)
	s := harness.NewStepper(t, r.Pool, nil, "x")
	for name, id := range finishAll(t, r, s, map[string]error{"plain": err, "joined": errors.Join(harness.ErrBoom, err), "two": fmt.Errorf("%w: %w", harness.ErrBoom, err)}) {
		require.Equal(t, 1, r.Count("id = $1 and status = 'pending' and attempts = 0", id), name)
	}
}

// An Archive that takes too long costs the recorder its connection, which is no evidence of an
// outage of the database.
func TestASlowArchiveMakesNoSetback(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 1})
	old := r.Enqueue("old", nil)
	r.Exec(`update rebase.jobs set status = 'succeeded', finished_at = now() - interval '1 year' where id = $1`, old)
	late, reconnected := make(chan struct{}), make(chan struct{})
	timedOut := sync.OnceFunc(func() { close(late) })
	opts := harness.SteadyLease
	opts.Retention.Archive = func(ctx context.Context, _ pgx.Tx, _ []*rebase.Job) error {
		<-ctx.Done()
		timedOut()
		return ctx.Err()
	}
	r.Handle("x", &opts, func(_ context.Context, job *rebase.Job) error {
		if job.ID != id {
			return nil
		}
		<-reconnected
		return context.DeadlineExceeded
	})
	harness.Await(t, late)
	r.Ends(r.Enqueue("x", nil), rebase.StatusSucceeded) // the recorder has a new connection
	close(reconnected)
	r.Ends(id, rebase.StatusFailed)
}

// A pool can hand out a connection to the old leader long after the worker has found the new one.
func TestAConnectionToTheOldLeaderUsesNoAttemptLongAfterAFailover(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	s := harness.NewStepper(t, r.Pool, &rebase.TaskOptions{Backoff: harness.At(time.Hour)}, "x") // so that no job comes back during the test
	require.NoError(t, s.Renew(), "it is connected")
	crash(t, r)
	r.Enqueue("x", nil)
	holds, err := s.Claim("x", 1, false, false)
	require.NoError(t, err)
	s.Begin(holds[0])
	s.Finish(holds[0], nil)
	require.Error(t, s.Record(), "it finds its session ended")
	require.NoError(t, s.Record())
	for name, cut := range cuts {
		id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 1})
		holds, err := s.Claim("x", 1, false, false)
		require.NoError(t, err)
		s.BeginAt(holds[0], time.Now().Add(10*time.Minute))
		s.Finish(holds[0], cut)
		require.NoError(t, s.Record())
		require.Equal(t, 1, r.Count("id = $1 and status = 'pending' and attempts = 0 and setbacks = 1", id), name)
	}
}

// A handler whose commit failed unnoticed returns nil.
func TestACommitOfCompleteTxThatAnOutageHasLostUsesNoAttempt(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	s := harness.NewStepper(t, r.Pool, nil, "x")
	id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 1})
	holds, err := s.Claim("x", 1, false, false)
	require.NoError(t, err)
	s.Begin(holds[0])
	tx, err := r.Pool.Begin(t.Context())
	require.NoError(t, err)
	require.NoError(t, holds[0].Job().CompleteTx(t.Context(), tx))
	require.NoError(t, s.Renew(), "the recorder is connected")
	crash(t, r)
	require.Error(t, tx.Commit(t.Context()))
	s.Finish(holds[0], nil)
	require.Error(t, s.Record(), "it finds its session ended")
	require.NoError(t, s.Record())
	require.Equal(t, 1, r.Count("id = $1 and status = 'pending' and attempts = 0 and setbacks = 1", id))
}

// The worker's own connection works, so these errors are the handler's.
func TestAHandlersOwnTroubleWithADatabaseUsesItsAttempts(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(&rebase.WorkerOptions{ShutdownTimeout: time.Second, Timeout: time.Minute})
	for task, h := range map[string]func(context.Context, *pgxpool.Conn) error{
		"a query that exceeds its own time limit, and the next one": func(ctx context.Context, conn *pgxpool.Conn) error {
			short, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
			defer cancel()
			if _, err := conn.Exec(short, "select pg_sleep(600)"); err == nil {
				return nil
			}
			_, err := conn.Exec(ctx, "select 1")
			return err
		},
		"a wrong number of parameters": func(ctx context.Context, conn *pgxpool.Conn) error {
			return conn.Conn().PgConn().ExecParams(ctx, "select $1::int", nil, nil, nil, nil).Read().Err
		},
		"a second database that refuses the connection": func(ctx context.Context, _ *pgxpool.Conn) error {
			config := r.Pool.Config().ConnConfig
			config.Database = "missing"
			_, err := pgx.ConnectConfig(ctx, config)
			return err
		},
	} {
		w.Register(task, func(ctx context.Context, _ *rebase.Job) error {
			conn, err := r.Pool.Acquire(ctx)
			if err != nil {
				return err
			}
			defer conn.Release()
			return h(ctx, conn)
		}, nil)
		r.Enqueue(task, nil)
	}
	_, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.Equal(t, 3, r.Count("status = 'failed' and attempts = 3 and runs = 3"), "three attempts each")
}
