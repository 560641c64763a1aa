package passes_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestAParentThatRunsAgainWaitsForItsUnfinishedChildren(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	parent, children := family(r, "child")
	ctx := t.Context()
	r.Once("child", nil, fail)
	r.Once("parent", nil, fail)
	for _, again := range []func() error{
		func() error { return second(r.Q.Redrive(ctx, rebase.Filter{}, 0)) },
		func() error { return errors.Join(r.Q.Retry(ctx, children[0]), r.Q.Retry(ctx, parent)) },
	} {
		require.NoError(t, again())
		require.Zero(t, r.Once("parent", nil, fail))
		require.Equal(t, 1, r.Once("child", nil, fail))
		require.Equal(t, 1, r.Once("parent", nil, fail))
	}
	require.NoError(t, r.Q.Retry(ctx, parent))
	require.False(t, parked(r, parent), "its child has ended")
}

func TestAParentWaitsForAChildThatAnOperatorHasRetried(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	parent, children := family(r, "a", "b")
	r.Once("a", nil, fail)
	o := operator(r)
	require.NoError(t, o.Q.Retry(t.Context(), children[0]))
	r.Once("b", nil, harness.Succeed)
	require.True(t, parked(r, parent))
	require.Equal(t, r.Job(children[0]).Result != nil, len(o.Log.Matching("keep their results")) == 1)
	r.Once("a", nil, harness.Succeed)
	require.False(t, parked(r, parent))
}

func TestRetryStartsAJobThatWasEnqueuedForTheEndOfTime(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	parent, _ := family(r, "child")
	for _, opts := range []rebase.EnqueueOptions{
		{RunAt: time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)},
		{RunAt: time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC), Parent: parent},
	} {
		id := r.Enqueue("t", &opts)
		require.NoError(t, errors.Join(r.Q.Cancel(t.Context(), id, ""), r.Q.Retry(t.Context(), id)))
		require.False(t, parked(r, id))
	}
}

func TestRetryDeletesTheProgress(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("t", nil)
	r.Once("t", nil, fail)
	require.NotZero(t, r.Job(id).Progress)
	require.NoError(t, r.Q.Retry(t.Context(), id))
	require.Zero(t, r.Job(id).Progress)
}
