package behaviour_test

// Children, results and checkpoints, and transactions that overlap with the worker's steps.

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// handling begins a job of the task part. The test then acts as its handler.
func handling(r *harness.Rig) (*stepper.Stepper, stepper.Hold) {
	return begun(r, "part")
}

func TestAChildThatUsesCompleteTxReleasesItsParentWhenItsHandlerReturns(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Effects()
	parent := r.Enqueue("report", harness.Above(part.Item(1, nil)))
	s, h := handling(r)
	require.NoError(t, s.Keep())
	require.NoError(t, harness.Complete(t.Context(), r, h.Job(), true))
	s.Finish(h, nil)
	require.NoError(t, s.Record())
	require.True(t, s.Releaser.Pending(), "the parent needs no poll")
	require.NoError(t, s.Keep())
	require.Equal(t, 1, r.Count(`id = $1 and run_at <= now()`, parent))
}

func TestASiblingThatIsCommittedAfterTheLastChildHasEndedRunsWithoutItsParent(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("report", harness.Above(part.Item(1, nil)))
	tx := openTx(t, r)
	r.Once("part", nil, func(ctx context.Context, job *rebase.Job) error {
		return second(part.EnqueueTx(ctx, r.Q, tx, 2, &rebase.EnqueueOptions{Parent: job.Parent}))
	})
	require.Equal(t, 1, r.Once("report", nil, harness.Succeed))
	require.NoError(t, tx.Commit(t.Context()))
	require.Equal(t, 1, r.Once("part", nil, harness.Succeed))
	require.Zero(t, r.Once("report", nil, harness.Succeed))
}

func TestAnOpenSaveTxDelaysACancellationAndATimeoutButNoRenewal(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("part", nil)
	s, h := handling(r)
	tx, before := openTx(t, r), r.Job(id)
	require.NoError(t, h.Job().SaveTx(t.Context(), tx, 1))
	require.NoError(t, s.Renew())
	require.True(t, r.Job(id).LockedUntil.After(*before.LockedUntil), "the row of the claim has the new lease")
	operator := openTx(t, r)
	require.NoError(t, second(operator.Exec(t.Context(), `set local lock_timeout = 1`)))
	harness.RequireState(t, r.Q.CancelTx(t.Context(), operator, id, ""), "55P03")
	late, _ := s.Dispatcher.Expire(time.Now().Add(h.Timeout() + time.Minute))
	require.Len(t, late, 1)
	s.Dispatcher.TimedOut(h.Attempt, s.Judge(rebase.ErrTimeout, h.Attempt, nil))
	require.NoError(t, second(s.Recorder.WriteResults(t.Context())))
	require.Equal(t, rebase.StatusRunning, r.Job(id).Status)
	require.NoError(t, tx.Rollback(t.Context()))
	s.DoubtIsOver()
	require.NoError(t, s.Record())
	require.Equal(t, 1, r.Count(`status = 'pending' and last_error like '%timed out%'`))
}

func TestSaveTxInRepeatableReadFailsAfterARenewal(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("part", nil)
	s, h := handling(r)
	tx := openTx(t, r)
	require.NoError(t, second(tx.Exec(t.Context(), `set transaction isolation level repeatable read; select from rebase.jobs`)))
	require.NoError(t, s.Renew())
	harness.RequireState(t, h.Job().SaveTx(t.Context(), tx, 1), "40001")
	require.NoError(t, h.Job().Save(t.Context(), 1), "the attempt still holds its job")
}

func TestTheResultOfALockedJobIsStoredTogetherWithItsEnd(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("part", nil)
	s, h := handling(r)
	require.NoError(t, h.Job().SetResult(7))
	release := r.Hold(id)
	s.Finish(h, nil)
	for range 3 { // each of the statements that record a success
		require.NoError(t, second(s.Recorder.WriteResults(t.Context())))
	}
	require.Equal(t, 1, r.Count(`status = 'running' and not exists (select from rebase.details)`))
	release()
	s.DoubtIsOver()
	require.NoError(t, s.Record())
	require.Equal(t, 1, r.Count(`status = 'succeeded' and xmin = (select d.xmin from rebase.details d where d.result = '7')`))
}
