package behaviour_test

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestAResultThatIsTooLargeEndsTheJobWithoutARetry(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("summarise", nil)
	var refusal error
	r.Once("summarise", nil, func(_ context.Context, job *rebase.Job) error {
		refusal = job.SetResult(strings.Repeat("x", 70_000))
		return refusal
	})
	require.ErrorAs(t, refusal, new(*rebase.PayloadError))
	require.Equal(t, rebase.StatusFailed, r.Status(id))
	require.Equal(t, 1, r.Job(id).Attempts)
}
