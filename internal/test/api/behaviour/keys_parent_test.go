package behaviour_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// After RunNow, a parent no longer waits for its children, so its run time is as changeable as that of any job.
func TestAReplacementMovesTheTimeOfAParentThatRunNowHasStarted(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.EnqueueIndex(1, &rebase.EnqueueOptions{IdempotencyKey: "k", Children: []rebase.Item{{Task: "child"}}}).ID
	n, err := r.Q.RunNow(t.Context(), rebase.Filter{IDs: rebase.IDs(id)})
	require.NoError(t, err)
	require.Equal(t, 1, n)
	later := time.Now().Add(24 * time.Hour).Truncate(time.Second)
	r.EnqueueIndex(2, &rebase.EnqueueOptions{IdempotencyKey: "k", Replace: true, RunAt: later})
	require.Empty(t, r.RanOnce())
	job := r.Job(id)
	require.Equal(t, "2", string(job.Payload))
	require.WithinDuration(t, later, job.RunAt, 0)
}
