//go:build unix

package main

// A long run found this bug: a worker that falls asleep while a transaction is open polls again
// after 50, 100, 200 ms … so that it finds the jobs which that transaction commits without
// having to notify. Every wake that found nothing also used to double the wait, so that a dozen
// of them, of jobs that others took, made it 30 s.

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A straggler's job starts about as long after its commit as its transaction took, even when
// the worker is woken for nothing meanwhile.
func TestWakesForNothingDoNotDelayAStraggler(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	tx, err := r.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = tx.Rollback(context.WithoutCancel(t.Context())) }()                // an error means that it has ended
	job, err := r.Elsewhere(rebase.Gated).EnqueueTx(t.Context(), tx, taskProbe, nil, nil) // no worker sleeps, so none is notified
	require.NoError(t, err)

	began := time.Now()
	s := r.Drowsy(&rebase.WorkerOptions{PollInterval: harness.NoPolls}, taskProbe)
	r.Until(s.Locked, "the worker holds its locks")
	for range 12 {
		r.Exec(`select pg_notify('rebase_jobs', $1)`, "t:"+taskProbe)
		harness.Pause(20 * time.Millisecond) // faster ones would make it give up its locks
		var next time.Duration
		r.Until(func() bool { next = s.UntilLook(); return next > 0 }, "the worker waits")
		require.LessOrEqual(t, next, time.Since(began)+50*time.Millisecond, "the wait follows the time asleep, and not the number of wakes")
	}
	require.NoError(t, tx.Commit(t.Context()))
	s.Starts(job.ID)
}
