package rebaseotel_test

import (
	"runtime"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	rebaseotel "github.com/rebasejobs/rebase/otel"
)

// family returns an item with the given levels of descendants. Each parent has width children.
func family(levels, width int) rebase.Item {
	item := rebase.Item{Task: "t"}
	for range levels {
		item = rebase.Item{Task: "t", Options: &rebase.EnqueueOptions{Children: slices.Repeat([]rebase.Item{item}, width)}}
	}
	return item
}

// The test is not parallel, because the count of allocated bytes belongs to the process.
func TestAnItemBeyondALimitIsRefusedWithoutACopy(t *testing.T) {
	r := newRig(t, rebaseotel.Options{})
	cycle := new(rebase.EnqueueOptions)
	cycle.Children = []rebase.Item{{Task: "t", Options: cycle}}
	meta := map[string]string{}
	for i := range 40_000 {
		meta[strconv.Itoa(i)] = ""
	}
	for _, c := range []struct {
		item   rebase.Item
		reason string
	}{
		{family(1001, 1), "1000 levels"},
		{rebase.Item{Task: "t", Options: &rebase.EnqueueOptions{Meta: meta}}, "limit of 16384"},
		{cycle.Children[0], "1000 levels"},
		{family(7, 10), "1000000 descendants"},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := r.tel.Enqueue(t.Context(), r.q, c.item)
		runtime.ReadMemStats(&after)
		var refused *rebase.PayloadError
		require.ErrorAs(t, err, &refused)
		require.Contains(t, refused.Reason, c.reason)
		require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(256<<10), c.reason)
	}
}

func TestEachJobOfTheDeepestFamilyHasTheTraceContext(t *testing.T) {
	t.Parallel()
	r := newRig(t, rebaseotel.Options{})
	r.enqueue(family(1000, 1))
	var traced int
	require.NoError(t, r.pool.QueryRow(t.Context(), `select count(*) from rebase.jobs where meta ? 'traceparent'`).Scan(&traced))
	require.Equal(t, 1001, traced)
}
