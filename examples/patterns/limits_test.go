package patterns_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	. "github.com/rebasejobs/rebase/examples/patterns"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// approval begins with a step, and fails for good unless it is approved.
func (s *scene) approval(ctx context.Context, job *rebase.Job, n int64) error {
	if _, err := rebase.Step(ctx, job, "begin", func(context.Context) (int, error) { return s.note("begin", fmt.Sprint(n)), nil }); err != nil {
		return err
	}
	approved, _, err := Approved.Await(ctx, job, time.Hour)
	if err == nil && !approved {
		return rebase.Permanent(harness.ErrBoom)
	}
	return err
}

func TestAtMostThreeCallsAreInProgressHoweverTheyEnd(t *testing.T) {
	s := newScene(t)
	PhoneCall.Handle(s.worker, s.approval, perStep)
	s.Start(s.worker)
	var ids []int64
	for call := range int64(9) {
		require.NoError(t, s.inTx(func(tx pgx.Tx) error {
			ids = append(ids, harness.One(t)(StartCall(t.Context(), s.Q, tx, call, 3)))
			return nil
		}))
	}
	for ; len(ids) > 0; ids = ids[3:] {
		for _, id := range ids[:3] {
			s.waits(id)
		}
		require.Equal(t, 3, s.Count(`runs > 0 and finished_at is null`))
		require.NoError(t, Approved.Send(t.Context(), s.Q, ids[0], true))
		require.NoError(t, Approved.Send(t.Context(), s.Q, ids[1], false))
		require.NoError(t, s.Q.Cancel(t.Context(), ids[2], ""))
		s.Ends(ids[0], rebase.StatusSucceeded)
		s.Ends(ids[1], rebase.StatusFailed)
	}
}

func TestADeadlineCancelsOnlyTheWorkflowsThatHaveNotEnded(t *testing.T) {
	s := newScene(t)
	deadlines := Deadlines{Queue: s.Q}
	const report rebase.Task[int64] = "report"
	PhoneCall.Handle(s.worker, s.approval, perStep)
	Expire.Handle(s.worker, deadlines.Handle, nil)
	report.Handle(s.worker, func(_ context.Context, _ *rebase.Job, n int64) error { s.note("cleaned", fmt.Sprint(n)); return nil }, nil)
	PhoneCall.Cancelled().Subscribe(s.worker, report)
	s.Start(s.worker)
	start := func(n int64, opts *rebase.EnqueueOptions) (started rebase.Enqueued) {
		require.NoError(t, s.inTx(func(tx pgx.Tx) (err error) {
			started, err = deadlines.Start(t.Context(), tx, PhoneCall.Item(n, opts), time.Hour)
			return err
		}))
		return started
	}
	for n, approved := range []bool{true, false, true} {
		id := start(int64(n), nil).ID
		require.NoError(t, Approved.Send(t.Context(), s.Q, id, approved))
		s.Until(func() bool { return s.Job(id).FinishedAt != nil }, "the workflow has ended")
	}
	s.Exec(`delete from rebase.jobs where payload = '2' and task = $1`, string(PhoneCall))
	waiting := start(3, &rebase.EnqueueOptions{IdempotencyKey: "k", Sequence: "line"}).ID
	require.True(t, start(3, harness.Keyed("k")).Duplicate)
	next := harness.One(t)(PhoneCall.Enqueue(t.Context(), s.Q, 4, &rebase.EnqueueOptions{Sequence: "line"}))
	s.waits(waiting)

	n, err := s.Q.RunNow(t.Context(), rebase.Filter{Task: string(Expire)})
	require.NoError(t, err)
	require.Equal(t, 4, n)
	require.Contains(t, s.Ends(waiting, rebase.StatusCancelled).LastError, "missed its deadline")
	s.waits(next)
	s.Until(func() bool {
		return s.Count(`task in ('expire', 'report') and status = 'succeeded' and attempts = 1`) == 5
	}, "all have run")
	require.Equal(t, 1, s.Count(`status = 'cancelled'`))
}
