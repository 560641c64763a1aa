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

		// The limits of each rule.
		{ready(99, 1234, true), "99", "99"},
		{ready(100, 1234, true), "about 100", "100~"},
		{ready(105, 1234, true), "about 110", "105~"},
		{ready(1249, 5000, true), "about 1,200", "1249~"},
		{ready(5000, 5001, true), "5,000", "5000"},
		{ready(5001, 5001, true), "about 5,000", "5001~"},
		{ready(994_999, 0, true), "about 990,000", "994999~"},
		{ready(20, 251, true), "20+", "20+"},
		{ready(21, 251, true), "21", "21"},
		{format.Pending(&rebase.TaskStats{Ready: 30_000, Scheduled: 1234, Estimated: true}, 1234), "1,234", "1234"},
		{format.Pending(&rebase.TaskStats{Ready: 251, Estimated: true, Attempts: map[int]int{0: 151, 1: 100}}, 251), "251+", "251+"},
		{ready(20_000, 0, true).Plus(ready(7, 0, false)), "about 20,000", "20007~"},
		{dead(99, 90_000), "99+", "99+"},
		{dead(100, 90_000), "about 100", "100~"},
		{dead(2500, rebase.StatsCap+1), "about 2,500", "2500~"},
		{format.Dead(&rebase.Stats{DeadLetters: 6001}, 6001), "6,001", "6001"},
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

func TestTheTimeOfATrendIsRoundedInItsOwnUnit(t *testing.T) {
	t.Parallel()
	for minutes, want := range map[time.Duration]string{119: "119 min", 149: "2 h", 150: "3 h", 47 * 60: "47 h", 59 * 60: "2 days", 60 * 60: "3 days"} {
		require.Contains(t, format.Trend(&rebase.TaskStats{Drain: minutes * time.Minute}), "about "+want+" at")
	}
}
