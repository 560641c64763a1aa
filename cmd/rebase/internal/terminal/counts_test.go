package terminal_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/rebasejobs/rebase/internal/health"
)

// flooded has a task with estimates, and one with exact numbers.
func flooded() *rebase.Stats {
	return &rebase.Stats{DeadLetters: 80_123, DeadLettersEstimated: true, Tasks: []rebase.TaskStats{
		{Task: "few", Ready: 1, Scheduled: 2, Retrying: 1},
		{Task: "many", Ready: 56_123, Scheduled: 34_123, Parked: 12_123, Running: 3, ClaimedAhead: 4, Retrying: 5, DeadLetters: 70_123,
			Estimated: true, Capped: true},
	}}
}

// printed returns the output of a function, with single blanks between its columns.
func printed(t *testing.T, s *rebase.Stats, json, tty bool, write func(*rebase.Stats, *terminal.Printer) error) string {
	var out strings.Builder
	p := terminal.NewPrinter(terminal.Streams{Out: &out, OutTTY: tty, Env: func(string) string { return "" }, Size: func() (int, int) { return 200, 50 }})
	p.JSON = json
	require.NoError(t, write(s, p))
	require.NoError(t, p.Out.Flush())
	return strings.Join(strings.Fields(out.String()), " ")
}

func TestStatsMarksEstimatesAndMinimums(t *testing.T) {
	t.Parallel()
	stats := func(s *rebase.Stats, p *terminal.Printer) error {
		examined := &health.Stats{Stats: s}
		for _, task := range s.Tasks {
			examined.Tasks = append(examined.Tasks, health.TaskStats{TaskStats: task})
		}
		return p.PrintStats(examined, nil)
	}
	text := printed(t, flooded(), false, false, stats)
	require.Contains(t, text, "few 1 2 0 0 1 unknown ")
	require.Contains(t, text, "many about 56,000 about 34,000 about 12,000 3 4 5+ 70,123+ ")
	require.Contains(t, text, "many: No job ended in the last minute.")
	require.NotContains(t, text, "few:")
	require.Contains(t, text, "dead letters 80,123+")
	requireMarksInJSON(t, stats)
}

func TestWatchMarksEstimatesAndMinimums(t *testing.T) {
	t.Parallel()
	frame := func(s *rebase.Stats, p *terminal.Printer) error {
		return p.PrintFrame(terminal.NewFrame(s, nil, false), true)
	}
	lines := printed(t, flooded(), false, false, frame)
	require.Contains(t, lines, "task=few ready=1 oldest=0.0s running=0 scheduled=2 retrying=1 ")
	require.Regexp(t, `task=many ready=56123~ oldest=0.0s running=7 scheduled=34123~ retrying=5\+ .* dead=80123\+`, lines)
	require.Contains(t, printed(t, &rebase.Stats{DeadLetters: 80_123, DeadLettersEstimated: true}, false, false, frame), "dead=80123+ tasks=0")

	picture := printed(t, flooded(), false, true, frame)
	require.Contains(t, picture, "80,123+ dead letters")
	require.Contains(t, picture, "few 1 0 2 1 ")
	require.Contains(t, picture, "many about 56,000 7 about 34,000 5+ ")
	requireMarksInJSON(t, frame)
}

func requireMarksInJSON(t *testing.T, write func(*rebase.Stats, *terminal.Printer) error) {
	s := flooded()
	s.Tasks[0].Capped = true
	s.Tasks[1].Minimum = true
	json := printed(t, s, true, false, write)
	require.Regexp(t, `"capped":true,"estimated":false,"minimum":false.*"capped":true,"estimated":true,"minimum":true`, json)
	require.Contains(t, json, `"dead_letters_estimated":true`)
}
