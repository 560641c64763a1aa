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
	"github.com/rebasejobs/rebase/internal/test/pgtest"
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
	pgtest.InCheck(t)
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
