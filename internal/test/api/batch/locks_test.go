package batch_test

// Batch.CompleteTx meets jobs that a transaction has locked or changed.

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// pauseFirstCall starts a worker, and returns the jobs of its first call. That call continues after resume.
func (f *fixture) pauseFirstCall(call func(context.Context, batch) error) (first batch, resume func()) {
	began, resumed := make(chan batch, 1), make(chan struct{})
	f.Start(f.worker(nil, nil, func(ctx context.Context, b batch) error {
		if len(f.sizes()) == 1 {
			began <- slices.Clone(b)
			<-resumed
		}
		return call(ctx, b)
	}))
	return harness.Await(f.T, began), func() { close(resumed) }
}

// If CompleteTx waited for the last job while it holds the first, a cancellation of the first would be a deadlock.
func TestCompleteTxDoesNotWaitForAJobThatTheApplicationHasLocked(t *testing.T) {
	t.Parallel()
	f := setUp(t, 100)
	f.Effects()
	b, resume := f.pauseFirstCall(f.complete)
	tx, err := f.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = tx.Rollback(context.Background()) }()
	require.NoError(t, f.Q.CancelTx(t.Context(), tx, b[99].Job.ID, "unwanted"))
	resume()
	f.await(doneOnce, 99)

	require.NoError(t, tx.Rollback(t.Context()))
	f.await(doneOnce, 100)
}

// A watchedTx calls a function before each of its queries.
type watchedTx struct {
	pgx.Tx
	before func()
}

func (tx watchedTx) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	tx.before()
	return tx.Tx.Query(ctx, sql, args...)
}

// The worker itself locks running jobs for a moment, when it renews their leases.
func TestABriefLockRepeatsNoCall(t *testing.T) {
	t.Parallel()
	f := setUp(t, 100)
	var release func()
	queries := 0
	b, resume := f.pauseFirstCall(func(ctx context.Context, b batch) error {
		return pgx.BeginFunc(ctx, f.Pool, func(tx pgx.Tx) error {
			return b.CompleteTx(ctx, watchedTx{tx, func() {
				if queries++; queries == 3 {
					release()
				}
			}})
		})
	})
	release = f.Hold(b[50].Job.ID)
	resume()
	f.await(`status = 'succeeded' and runs = 1`, 100)
}

// The rollback undoes the cancellation, so each free repetition would fail in the same way.
func TestAJobThatTheTransactionItselfHasCancelledUsesAnAttempt(t *testing.T) {
	t.Parallel()
	f := setUp(t, 10)
	f.Start(f.worker(nil, &rebase.BatchOptions{Backoff: harness.At(time.Hour)}, func(ctx context.Context, b batch) error {
		return pgx.BeginFunc(ctx, f.Pool, func(tx pgx.Tx) error {
			if i := slices.Index(harness.Payloads(b), 7); i >= 0 {
				if err := f.Q.CancelTx(ctx, tx, b[i].Job.ID, "a duplicate"); err != nil {
					return err
				}
			}
			return b.CompleteTx(ctx, tx)
		})
	}))
	f.await(`status = 'succeeded' and attempts = 1`, 9)
	f.await(`status = 'pending' and attempts = 1 and runs = 1`, 1)
}

// A batch can have the jobs of several claims, and the later claim can have taken a job that the earlier one has lost.
func TestCompleteTxEndsNoJobWithTheFenceOfAnotherJob(t *testing.T) {
	t.Parallel()
	f := setUp(t, 1)
	began, end := make(chan batch, 2), make(chan struct{})
	defer close(end)
	f.Start(f.worker(nil, nil, func(_ context.Context, b batch) error {
		began <- b
		<-end
		return nil
	}))
	earlier := harness.Await(t, began)[0]
	f.EnqueueIndex(1, nil)
	later := harness.Await(t, began)[0]
	f.Exec(`update rebase.jobs set fence = $1 where id = $2`, later.Job.Fence, earlier.Job.ID)
	err := pgx.BeginFunc(t.Context(), f.Pool, func(tx pgx.Tx) error { return batch{earlier, later}.CompleteTx(t.Context(), tx) })
	require.ErrorIs(t, err, rebase.ErrLeaseLost)
}

// A plain handler may drop ErrLeaseLost, because its answer has no effect then. That of a batch has.
func TestNilAfterAnErrorOfCompleteTxIsNoSuccess(t *testing.T) {
	t.Parallel()
	f := setUp(t, 100)
	f.Effects()
	began, resume := make(chan batch, 1), make(chan struct{})
	w := f.worker(nil, nil, func(ctx context.Context, b batch) error {
		if len(f.sizes()) == 1 {
			began <- b
			<-resume
		}
		if err := f.complete(ctx, b); !errors.Is(err, rebase.ErrLeaseLost) {
			return err
		}
		return nil
	})
	f.Start(w)
	j := harness.Await(t, began)[7]
	f.Exec(`select rebase.cancel($1::bigint)`, j.Job.ID)
	f.RenewUntil(w, func() bool { return j.Context().Err() != nil }, "the job's context has ended")
	close(resume)
	f.await(unfinished, 0)
	require.Equal(t, 99, f.Count(`status = 'succeeded' and `+effectsOfJob+` = 1`))
}
