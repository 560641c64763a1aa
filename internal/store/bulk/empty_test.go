package bulk_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// A zero time from pgx has a location, so it is not the zero value of its type.
func TestAFilterWithOnlyZeroTimesIsEmpty(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("t", nil)
	zero := time.Time{}.Local()
	for _, f := range []rebase.Filter{{CreatedBefore: zero}, {CreatedAfter: zero}, {FinishedBefore: zero}, {FinishedAfter: zero, Meta: map[string]string{}}} {
		require.ErrorContains(t, second(r.Q.DeleteAll(t.Context(), f)), "would select every job")
		require.ErrorContains(t, second(r.Q.CancelAll(t.Context(), f, "")), "would select every job")
		require.ErrorContains(t, second(r.Q.RunNow(t.Context(), f)), "would select every job")
	}
	require.Equal(t, 1, r.Count(`status = 'pending'`))
}
