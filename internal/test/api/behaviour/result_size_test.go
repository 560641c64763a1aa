package behaviour_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestAJobWhoseResultIsTooLargeIsRetriedWithAWarning(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("summarise", nil)
	replies := []string{strings.Repeat("x", 70_000), "short"}
	summarise := func(_ context.Context, job *rebase.Job) error { return job.SetResult(replies[job.Attempts-1]) }

	r.Once("summarise", nil, summarise)
	r.Logged(1, "WARN", "a result cannot be stored", "task=summarise")

	r.Exec("update rebase.jobs set run_at = now()")
	r.Once("summarise", nil, summarise)
	require.Equal(t, rebase.StatusSucceeded, r.Status(id))
	require.JSONEq(t, `"short"`, string(r.Job(id).Result))
}

func TestAPermanentRefusalOfAResultCausesNoWarning(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("summarise", nil)
	var refusal error
	r.Once("summarise", nil, func(_ context.Context, job *rebase.Job) error {
		refusal = job.SetResult(strings.Repeat("x", 70_000))
		return rebase.Permanent(refusal)
	})
	require.IsType(t, &rebase.PayloadError{}, refusal)
	require.Equal(t, rebase.StatusFailed, r.Status(id))
	require.Empty(t, r.Log.Matching("a result cannot be stored"))
}

func TestOnlyTheFirstRefusedResultOfATaskCausesAWarning(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(nil)
	w.Register("summarise", func(_ context.Context, job *rebase.Job) error {
		return fmt.Errorf("summary: %w", job.SetResult(strings.Repeat("x", 70_000)))
	}, nil)
	w.Register("enqueues", func(ctx context.Context, _ *rebase.Job) error {
		_, err := r.Q.Enqueue(ctx, "", nil, nil)
		return err
	}, nil)
	r.Enqueue("summarise", nil)
	r.Enqueue("enqueues", nil)
	r.Until(func() bool {
		_, err := w.RunOnce(t.Context())
		require.NoError(t, err)
		return r.Count(`status = 'failed' and attempts = 3`) == 2
	}, "both jobs have used their attempts")
	lines := r.Log.Matching("a result cannot be stored")
	require.Len(t, lines, 1)
	require.Regexp(t, `task=summarise reason=\S`, lines[0])
}
