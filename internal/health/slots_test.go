package health_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/otherschema"
)

// An index was dropped 40 minutes ago. All jobs succeed, but each takes 30 times as long.
func TestSlowJobsThatFillAllSlotsLeadToTheirRunTimeBeforeMoreWorkers(t *testing.T) {
	t.Parallel()
	s, c := newScene(t), &script{now: tuesday(14, 0)}
	var free [2]time.Duration
	c.task("report", time.Minute, time.Minute, c.hire(1, len(free))).flow(c.now-time.Hour, c.end(), 10, func(n int, j *scriptJob) {
		start, takes := max(j.created, free[n%2]), time.Second
		if start > c.now-40*time.Minute {
			takes = 30 * time.Second
		}
		free[n%2] = start + takes
		j.runAt(j.created, start, takes, "succeeded", "")
	})
	s.play(c, c.now)
	f := s.verdict().Findings[0]
	require.Equal(t, health.Act, f.Level)
	require.Contains(t, f.Sentence, "No slot is free.")
	require.NotContains(t, f.Next, "--slots", "a limit does not help the task that holds the slots")
	require.Regexp(t, `^A task's page in “rebase dashboard`+otherschema.Schema.Flag()+`” shows its run time\. If .* slow query: .* worse\. Otherwise start more workers`, f.Next)
}
