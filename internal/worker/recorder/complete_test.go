package recorder_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The job's end and its effect in one commit. The row decides, not the error that the handler
// returns afterwards.

// Every combination of commit or rollback with what the handler returns.
func TestCompleteTxTheCommitDecides(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		commit  bool
		returns error
		status  rebase.Status
		err     string
	}{
		"committed, nil":               {true, nil, rebase.StatusSucceeded, ""},
		"committed, error":             {true, harness.ErrBoom, rebase.StatusSucceeded, ""},
		"committed, permanent":         {true, rebase.Permanent(harness.ErrBoom), rebase.StatusSucceeded, ""},
		"committed, snooze":            {true, rebase.Snooze(time.Hour), rebase.StatusSucceeded, ""},
		"committed, cancelled":         {true, rebase.ErrCancelled, rebase.StatusSucceeded, ""},
		"rolled back, error":           {false, harness.ErrBoom, rebase.StatusFailed, "boom"},
		"rolled back, nil":             {false, nil, rebase.StatusFailed, "the transaction of CompleteTx was not committed"},
		"rolled back, permanent error": {false, rebase.Permanent(harness.ErrBoom), rebase.StatusFailed, "boom"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			r.Effects()
			id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 1})
			r.Once("x", nil, func(ctx context.Context, job *rebase.Job) error {
				if err := harness.Complete(ctx, r, job, c.commit); err != nil {
					return err
				}
				return c.returns
			})
			j := r.Job(id)
			require.Equal(t, c.status, j.Status)
			require.Equal(t, c.err, j.LastError)
			require.Equal(t, c.commit, harness.Ask[int](r, "select count(*)::int from effects") == 1)
			require.Empty(t, r.Log.Matching("lease lost"))
			require.Zero(t, harness.Ask[int](r, "select count(*)::int from rebase.claims"))
		})
	}
}

// A panic after the commit changes nothing; the history of earlier attempts goes on.
func TestCompleteTxAfterAFailureKeepsTheHistory(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Effects()
	id := r.Enqueue("x", nil)
	n := r.Once("x", nil, func(ctx context.Context, job *rebase.Job) error {
		if job.Attempts == 1 {
			return harness.ErrBoom
		}
		if err := harness.Complete(ctx, r, job, true); err != nil {
			return err
		}
		panic("too late to matter")
	})
	require.Equal(t, 2, n)
	j := r.Job(id)
	require.Equal(t, rebase.StatusSucceeded, j.Status)
	require.Len(t, j.History, 2)
	require.Equal(t, "succeeded", j.History[1].Outcome)
}

// An attempt that lost its claim can't complete; its effect is rolled back.
func TestCompleteTxOfAnAttemptThatLostItsClaimIsRefused(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Effects()
	id := r.Enqueue("x", nil)
	var got error
	r.Once("x", nil, func(ctx context.Context, job *rebase.Job) error {
		if job.Runs == 1 {
			r.Lose(id)
			// The same worker may claim it again immediately, which ends this context.
			got = harness.Complete(context.WithoutCancel(ctx), r, job, true)
			return got
		}
		return harness.Complete(ctx, r, job, true)
	})
	require.ErrorIs(t, got, rebase.ErrLeaseLost)
	require.Equal(t, rebase.StatusSucceeded, r.Job(id).Status)
	require.Equal(t, 1, harness.Ask[int](r, "select count(*)::int from effects"))
}

// A timeout was recorded, then the abandoned handler completes → refused.
func TestCompleteTxOfAnAbandonedHandlerIsRefused(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Effects()
	id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 1})
	late, release := make(chan error, 1), make(chan struct{})
	w := r.Worker(nil)
	w.Register("x", func(ctx context.Context, job *rebase.Job) error {
		harness.TimeOut(w)
		<-release
		late <- harness.Complete(context.WithoutCancel(ctx), r, job, true)
		return nil
	}, nil)
	r.Start(w)
	r.Ends(id, rebase.StatusFailed)
	close(release)
	require.ErrorIs(t, harness.Await(t, late), rebase.ErrLeaseLost)
	require.Equal(t, rebase.StatusFailed, r.Job(id).Status)
	require.Zero(t, harness.Ask[int](r, "select count(*)::int from effects"))
}

// CompleteTx committed, then the attempt times out → it stays succeeded.
func TestCompleteTxCommittedThenTimeoutStaysSucceeded(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Effects()
	id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 1})
	w := r.Worker(nil)
	w.Register("x", func(ctx context.Context, job *rebase.Job) error {
		defer harness.TimeOut(w)
		return harness.Complete(ctx, r, job, true)
	}, nil)
	s := r.Start(w)
	r.Until(func() bool { return len(r.Log.Matching("WARN", "attempt timed out")) == 1 }, "the attempt has timed out")
	require.NoError(t, s.Stop())
	require.Equal(t, rebase.StatusSucceeded, r.Job(id).Status)
	require.Empty(t, r.Log.Matching("lease lost"))
}

// A CompleteTx transaction open for longer than the lease on one of five
// running jobs: the others are renewed and recorded, nothing is reaped, and the fifth
// stays its own.
func TestAnOpenCompleteTxStopsNobodyElse(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	r := harness.NewRig(t)
	opts := &harness.SteadyLease
	ids := r.EnqueueMany("x", 5, nil)
	completing, others, commit := make(chan struct{}), make(chan struct{}), make(chan struct{})
	w := r.Worker(opts)
	w.Register("x", func(ctx context.Context, job *rebase.Job) error {
		if job.ID != ids[0] {
			<-others
			return ctx.Err()
		}
		return pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error {
			err := job.CompleteTx(ctx, tx)
			close(completing)
			select {
			case <-commit:
			case <-ctx.Done():
				return context.Cause(ctx)
			}
			return err
		})
	}, nil)
	r.Start(w)
	harness.Await(t, completing)
	r.Until(func() bool { return r.Count("status = 'running'") == 5 }, "all five run")
	r.Handle("x", opts, harness.Succeed) // would take what falls free
	began := harness.Ask[time.Time](r, "select clock_timestamp()")
	r.Until(func() bool {
		return r.Count("id = any($1) and locked_until > $2", ids[1:], began.Add(2*opts.VisibilityTimeout)) == 4
	}, "the other four are renewed after the end of the first lease")
	close(others)
	r.Until(func() bool { return r.Count("id = any($1) and status = 'succeeded'", ids[1:]) == 4 }, "the other four are recorded")
	require.Equal(t, rebase.StatusRunning, r.Job(ids[0]).Status, "their results do not wait for the fifth")
	close(commit)
	r.Ends(ids[0], rebase.StatusSucceeded)
	require.Equal(t, 5, r.Count("runs = 1 and attempts = 1"))
	require.Empty(t, r.Log.Matching("lease lost"))
}

// A Job that no worker gave out can't be completed.
func TestCompleteTxNeedsAJobFromAWorker(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", nil)
	tx, err := r.Pool.Begin(t.Context())
	require.NoError(t, err)
	require.ErrorContains(t, r.Job(id).CompleteTx(t.Context(), tx), "not given to a handler")
	require.NoError(t, tx.Rollback(t.Context()))
}

// A second call in the same transaction finds the job taken by the first; rolled back, neither
// counts.
func TestCompleteTxTwiceAndRolledBackIsNoSuccess(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 1})
	r.Once("x", nil, func(ctx context.Context, job *rebase.Job) error {
		tx, err := r.Pool.Begin(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback(ctx) }()
		if err := job.CompleteTx(ctx, tx); err != nil {
			return err
		}
		if err := job.CompleteTx(ctx, tx); !errors.Is(err, rebase.ErrLeaseLost) {
			return fmt.Errorf("the second: %w", err)
		}
		return nil // the deferred Rollback runs, as CompleteTx requires after ErrLeaseLost
	})
	j := r.Job(id)
	require.Equal(t, rebase.StatusFailed, j.Status)
	require.Equal(t, "the transaction of CompleteTx was not committed", j.LastError)
}

// The row of a job that was claimed ahead learns when it began.
func TestCompleteTxOfAJobClaimedAheadKnowsWhenItBegan(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	s := harness.NewStepper(t, r.Pool, &rebase.TaskOptions{Backoff: harness.At(0)}, "x")
	id := r.Enqueue("x", nil)
	holds, err := s.Claim("x", 1, false, false)
	require.NoError(t, err)
	s.Begin(holds[0])
	s.Finish(holds[0], harness.ErrBoom)
	require.NoError(t, s.Record())
	r.Until(func() bool { holds, err = s.Claim("x", 1, true, false); return err == nil && len(holds) == 1 }, "it is claimed again")
	require.True(t, holds[0].Ahead())
	s.BeginAt(holds[0], time.Now().Add(-time.Hour))
	require.NoError(t, pgx.BeginFunc(t.Context(), r.Pool, func(tx pgx.Tx) error { return holds[0].Job().CompleteTx(t.Context(), tx) }))
	s.Finish(holds[0], nil)
	require.NoError(t, s.Record())
	j := r.Job(id)
	require.Len(t, j.History, 2)
	for _, began := range []time.Time{*j.StartedAt, j.History[1].StartedAt} {
		require.InDelta(t, time.Hour.Seconds(), time.Since(began).Seconds(), 60)
	}
}
