package format_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
)

func TestACountShowsItsPrecision(t *testing.T) {
	t.Parallel()
	ready := func(n, scheduled int, estimated bool) format.Count {
		task := &rebase.TaskStats{Ready: n, Scheduled: scheduled, Estimated: estimated, Attempts: map[int]int{0: 251}}
		return format.Pending(task, n)
	}
	dead := func(n, all int) format.Count {
		return format.Dead(&rebase.Stats{DeadLetters: all, DeadLettersEstimated: true}, n)
	}
	for _, c := range []struct {
		count      format.Count
		text, word string
	}{
		{ready(17_512, 0, false), "17,512", "17512"},
		{ready(169_344, 0, true), "about 170,000", "169344~"},
		{ready(996_000, 0, true), "about 1 million", "996000~"},
		{ready(1_234_567, 0, true), "about 1.2 million", "1234567~"},
		{ready(1234, 1_000_000, true), "1,234", "1234"},
		{ready(1234, 0, true), "about 1,200", "1234~"},
		{ready(251, 0, true), "251+", "251+"},
		{ready(7, 0, false).Plus(ready(20_000, 0, true)), "about 20,000", "20007~"},
		{ready(251, 0, true).Plus(ready(20_000, 0, true)), "20,251+", "20251+"},
		{dead(80_000, 90_000), "about 80,000", "80000~"},
		{dead(3, 90_000), "3+", "3+"},
		{dead(2500, rebase.StatsCap), "2,500+", "2500+"},
	} {
		require.Equal(t, c.text, c.count.String())
		require.Equal(t, c.word, c.count.Word())
	}
}

func TestATrendNamesATimeOnlyIfTheSizeIsKnown(t *testing.T) {
	t.Parallel()
	for want, task := range map[string]rebase.TaskStats{
		"":                             {Ready: 10},
		"The backlog does not shrink.": {Growing: true},
		"The backlog shrinks.":         {Ready: 251, Estimated: true, Attempts: map[int]int{0: 251}, Drain: time.Second},
		"The backlog shrinks, and needs about 29 min at the present rate.": {Ready: 170_000, Estimated: true, Drain: 29 * time.Minute},
		"The backlog shrinks, and needs about 3 h at the present rate.":    {Drain: 179 * time.Minute},
	} {
		require.Equal(t, want, format.Trend(&task))
	}
}
