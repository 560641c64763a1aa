package format_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
)

func TestACountShowsItsPrecision(t *testing.T) {
	t.Parallel()
	estimate := func(n int) format.Count { return format.Ready(&rebase.TaskStats{Ready: n, Estimated: true}) }
	exact := format.Ready(&rebase.TaskStats{Ready: 17_512})
	minimum := format.Ready(&rebase.TaskStats{Ready: 251, Estimated: true, Minimum: true})
	mixed := &rebase.TaskStats{Ready: 7123, Scheduled: 1237, Parked: 3, Estimated: true}
	mixed.Counted.Ready = true
	mixed.Counted.Parked = true
	for _, c := range []struct {
		count      format.Count
		text, word string
	}{
		{exact, "17,512", "17512"},
		{minimum, "251+", "251+"},
		{estimate(99), "about 99", "99~"},
		{estimate(105), "about 110", "105~"},
		{estimate(169_344), "about 170,000", "169344~"},
		{estimate(994_999), "about 990,000", "994999~"},
		{estimate(996_000), "about 1 million", "996000~"},
		{estimate(1_234_567), "about 1.2 million", "1234567~"},
		{exact.Plus(estimate(20_000)), "about 38,000", "37512~"},
		{minimum.Plus(estimate(20_000)), "20,251+", "20251+"},
		{format.Ready(mixed), "7,123", "7123"},
		{format.Parked(mixed), "3", "3"},
		{format.Later(mixed), "about 1,200", "1234~"},
		{format.Scheduled(mixed), "about 1,200", "1237~"},
		{format.Dead(&rebase.Stats{DeadLettersEstimated: true}, 80_000), "80,000+", "80000+"},
		{format.Dead(&rebase.Stats{}, 6001), "6,001", "6001"},
	} {
		require.Equal(t, c.text, c.count.String())
		require.Equal(t, c.word, c.count.Word())
	}
}
