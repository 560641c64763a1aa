package recorder_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A worker on small pools, under hostile settings, and with its backends killed.

// Pools of 1 and of 2, handlers that enqueue on them, all slots busy → no deadlock,
// and the leases are renewed.
func TestHandlersMayUseATinyPool(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	for _, size := range []int32{1, 2} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			t.Parallel()
			r := harness.NewRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.MaxConns = size }))
			r.EnqueueMany("x", 100, nil)
			w := r.Worker(&rebase.WorkerOptions{Concurrency: 20, VisibilityTimeout: harness.SteadyLease.VisibilityTimeout})
			w.Register("x", func(ctx context.Context, _ *rebase.Job) error {
				_, err := r.Q.Enqueue(ctx, "y", nil, nil)
				return err
			}, nil)
			held := make(chan struct{})
			w.Register("hold", func(context.Context, *rebase.Job) error { <-held; return nil }, nil)
			w.Register("y", harness.Succeed, nil)
			id := r.Enqueue("hold", nil)
			r.Start(w)
			r.Until(func() bool { return r.Count("status = 'succeeded'") == 200 }, "all are done")
			conn, err := r.Pool.Acquire(t.Context()) // and with none left
			require.NoError(t, err)
			first := lease(r, conn, id)
			for lease(r, conn, id).Equal(first) {
				require.NoError(t, t.Context().Err())
			}
			conn.Release()
			close(held)
			require.Equal(t, 1, r.Ends(id, rebase.StatusSucceeded).Runs)
		})
	}
}

// lease waits a moment on the server and returns the time at which the job's lease ends.
func lease(r *harness.Rig, conn *pgxpool.Conn, id int64) (until time.Time) {
	err := conn.QueryRow(r.T.Context(), "select k.locked_until from rebase.claims k, pg_sleep(0.05) where k.ids @> array[$1::bigint]", id).Scan(&until)
	require.NoError(r.T, err)
	return until
}

// A role with statement_timeout and idle_in_transaction_session_timeout of 1 s.
func TestAWorkerWorksUnderShortTimeoutsOfItsRole(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	free := harness.NewRig(t) // a stall must not end the test's own statements
	r := free.Another(func(c *pgxpool.Config) {
		c.ConnConfig.RuntimeParams["statement_timeout"] = "1000"
		c.ConnConfig.RuntimeParams["idle_in_transaction_session_timeout"] = "1000"
	})
	s := r.Handle("x", nil, func(ctx context.Context, job *rebase.Job) error {
		select {
		case <-time.After(2500 * time.Millisecond):
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	})
	id := free.Enqueue("x", nil)
	require.Equal(t, 1, free.Ends(id, rebase.StatusSucceeded).Runs)
	require.NoError(t, s.Stop())
	require.Empty(t, r.Log.Matching("WARN"))
	require.Empty(t, r.Log.Matching("ERROR"))
}

// Every backend is killed again and again: the worker goes on by itself, and
// each job is recorded once.
func TestAWorkerSurvivesThatItsBackendsAreKilled(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	far, _ := r.Behind()
	ids := r.EnqueueMany("x", 3000, &rebase.EnqueueOptions{MaxAttempts: 1})
	far.Handle("x", nil, harness.Succeed)
	kills := 0
	r.Until(func() bool {
		if kills++; kills%20 == 0 && kills <= 200 {
			r.Exec("select pg_terminate_backend(pid) from pg_stat_activity where datname = current_database() and pid <> pg_backend_pid() and backend_type = 'client backend' and client_addr is not null")
		}
		return r.Count("status = 'succeeded'") == len(ids)
	}, "all are done")
	require.Zero(t, r.Count("attempts <> 1"))
}
