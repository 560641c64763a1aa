package health_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// refunding returns a saga whose shipment fails, and whose refund ends with an error.
func refunding(refundErr error) rebase.Handler {
	return func(ctx context.Context, job *rebase.Job) error {
		_, failed, err := rebase.Try(ctx, job, "ship", func(context.Context) (int, error) { return 0, harness.ErrBoom }, &rebase.TryOptions{MaxAttempts: 1})
		if err == nil {
			_, err = rebase.Step(ctx, job, "refund", func(context.Context) (int, error) { return 0, refundErr })
		}
		if err != nil {
			return err
		}
		return rebase.Permanent(failed)
	}
}

func TestTheVerdictAdvisesNoRedriveThatWouldRepeatAStoredFailure(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	refunded := s.Enqueue("order", nil)
	s.runOnce("order", refunding(nil), nil)
	f := s.findingOf(s.Stats(), health.KindDeadLetters)
	require.Empty(t, f.Action)
	require.Regexp(t, "^A redrive does not help, .* “rebase.* retry 1 --dry-run”", f.Next)
	pool, _ := bridge.Queue(s.Q)
	require.Contains(t, action.RepeatNotes(s.ctx, pool, []int64{refunded})[0].Text, `has acted on the failure of its step "ship"`)

	s.must(s.Q.Retry(s.ctx, refunded))
	s.runOnce("order", refunding(nil), nil)
	require.Equal(t, rebase.StatusFailed, s.Status(refunded))

	s.Enqueue("order", nil)
	s.runOnce("order", refunding(rebase.Permanent(harness.ErrBoom)), nil)
	f = s.findingOf(s.Stats(), health.KindDeadLetters)
	require.Equal(t, health.Redrive, f.Action, "a refund that has failed needs the redrive")
	require.Contains(t, f.Next, "At least 1 job would get the same stored failure")
}
