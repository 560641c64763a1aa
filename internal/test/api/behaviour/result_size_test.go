package behaviour_test

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestAJobWhoseResultIsTooLargeIsRetriedWithAWarning(t *testing.T) {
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
