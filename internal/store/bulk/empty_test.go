package bulk_test

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestANilSliceOfIDsSelectsNoJob(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	scheduled(r, "t", 2)
	r.Exec(`update rebase.jobs set status = 'failed', dead = true, finished_at = now() where id = 1`)
	before := harness.List[string](r, `select j::text from rebase.jobs j order by id`)
	var none []int64
	direct := rebase.Filter{Task: "t", IDs: rebase.IDs(none...)}
	var decoded rebase.Filter // as from the payload of a job
	text, err := json.Marshal(direct)
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text, &decoded))

	for _, f := range []rebase.Filter{direct, decoded} {
		require.Empty(t, r.Listed(f))
		require.NoError(t, second(r.Q.Redrive(t.Context(), f, 0)))
		for _, change := range each(r) {
			require.NoError(t, second(change(t.Context(), f)))
		}
	}
	require.Equal(t, before, harness.List[string](r, `select j::text from rebase.jobs j order by id`))
	require.Len(t, r.Listed(rebase.Filter{Task: "t"}), 2, "the zero value is no condition")
}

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
