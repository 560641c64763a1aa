//go:build unix

package main

// These tests use SQL to imitate a failover to an asynchronous standby, which has not received a worker's claim. The job is then
// pending again. If the standby has not received the job either, a new job can get its id, because the sequence has also gone back.
// Only the fence distinguishes the old attempt from a new one.

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

const (
	soon = 20 * time.Second // the deadline for an expected event
	// forgetClaimSQL restores the job to its state before the claim.
	forgetClaimSQL = `
with gone as (delete from rebase.claims)
update rebase.jobs set status = 'pending', fence = 0, attempts = 0, runs = 0, locked_by = null, locked_until = null, started_at = null where id = $1`
	// giveAgainSQL replaces the job with another one that has the same id.
	giveAgainSQL = `
with gone as (delete from rebase.claims)
update rebase.jobs set status = 'pending', fence = 0, attempts = 0, runs = 0, locked_by = null, locked_until = null, started_at = null,
  created_at = now(), payload = '"another"' where id = $1`
)

// A holder is a worker whose handlers wait until the test sends them a result to return.
type holder struct {
	worker *rebase.Worker
	held   chan held
	leave  func()       // stops claiming
	stop   func() error // stops the worker
}

// held is an attempt whose handler is running.
type held struct {
	job    *rebase.Job
	ctx    context.Context
	result chan error
}

func hold(t *testing.T, pool *pgxpool.Pool, slots int) *holder {
	t.Helper()
	h := &holder{held: make(chan held, 10)}
	w := rebase.NewWorker(rebase.New(pool, nil), &rebase.WorkerOptions{Concurrency: slots})
	h.worker = w
	w.Register(taskShort, func(ctx context.Context, job *rebase.Job) error {
		run := held{job, ctx, make(chan error, 1)}
		h.held <- run
		return <-run.result
	}, nil)
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()
	h.leave, h.stop = cancel, func() error { cancel(); return <-ended }
	return h
}

func (h *holder) next(t *testing.T) held {
	t.Helper()
	select {
	case run := <-h.held:
		return run
	case <-time.After(soon):
		require.FailNow(t, "nothing was claimed")
		panic("unreachable")
	}
}

func enqueueOne(t *testing.T, pool *pgxpool.Pool) int64 {
	t.Helper()
	made, err := rebase.New(pool, nil).Enqueue(t.Context(), taskShort, "first", nil)
	require.NoError(t, err)
	return made.ID
}

func job(t *testing.T, pool *pgxpool.Pool, id int64) *rebase.Job {
	t.Helper()
	j, err := rebase.New(pool, nil).Job(t.Context(), id)
	require.NoError(t, err)
	return j
}

// A worker whose claim is lost in a failover records nothing, whatever its handler returns. The job may be pending again. Its id may
// also belong to a new job, which another worker runs with the same attempt number.
func TestAClaimThatAFailoverLostRecordsNothing(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, result := range map[string]error{
		"success": nil, "failure": errors.New("boom"), "permanent": rebase.Permanent(errors.New("boom")),
		"snooze": rebase.Snooze(time.Hour), "cancelled": rebase.ErrCancelled,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.New(t)
			id := enqueueOne(t, pool)
			old := hold(t, pool, 1)
			stale := old.next(t)
			old.leave() // otherwise it could claim the job again
			_, err := pool.Exec(t.Context(), giveAgainSQL, id)
			require.NoError(t, err)
			next := hold(t, pool, 1)
			run := next.next(t)
			require.Equal(t, id, run.job.ID)
			require.JSONEq(t, `"another"`, string(run.job.Payload))
			require.Equal(t, stale.job.Runs, run.job.Runs, "only the fence distinguishes them")
			stale.result <- result
			require.NoError(t, old.stop())
			j := job(t, pool, id)
			require.Equal(t, rebase.StatusRunning, j.Status)
			require.Equal(t, run.job.Fence, j.Fence)
			run.result <- nil
			require.NoError(t, next.stop())
			require.Equal(t, rebase.StatusSucceeded, job(t, pool, id).Status)
		})
	}
}

// The worker learns of the loss at its next renewal, and its CompleteTx is refused.
func TestAClaimThatAFailoverLostIsTold(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, sql := range map[string]string{
		"the job is pending": forgetClaimSQL, "its id is another's": giveAgainSQL, "the job is gone": "delete from rebase.jobs where id = $1",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.New(t)
			id := enqueueOne(t, pool)
			old := hold(t, pool, 1)
			stale := old.next(t)
			_, err := pool.Exec(t.Context(), sql, id)
			require.NoError(t, err)
			tx, err := pool.Begin(t.Context())
			require.NoError(t, err)
			require.ErrorIs(t, stale.job.CompleteTx(t.Context(), tx), rebase.ErrLeaseLost)
			require.NoError(t, tx.Rollback(t.Context()))
			harness.NewRigOn(t, pool).RenewUntil(old.worker, func() bool { return stale.ctx.Err() != nil }, "the run's context ends")
			require.ErrorIs(t, context.Cause(stale.ctx), rebase.ErrLeaseLost)
			stale.result <- nil
			if name != "the job is gone" {
				again := old.next(t)
				again.result <- nil
			}
			require.NoError(t, old.stop())
		})
	}
}
