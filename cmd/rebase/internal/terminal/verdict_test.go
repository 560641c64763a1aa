package terminal_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/rebasejobs/rebase/internal/health"
)

// A wider selection would also start the jobs that their callers have delayed.
func TestTheCommandsOfAFindingSelectOnlyTheRetriesOfItsLane(t *testing.T) {
	t.Parallel()
	f := health.Finding{Level: health.Watch, Task: "a", Lane: "acme", Status: rebase.StatusPending, WaitsFor: "retry", Action: health.RunRetries}
	text := printed(t, nil, false, false, func(_ *rebase.Stats, p *terminal.Printer) error {
		return p.PrintVerdict(&health.Report{Findings: []health.Finding{f}})
	})
	const retries = " --task a --lane acme --waits-for retry"
	require.Contains(t, text, "rebase list --status pending"+retries+" rebase run-now"+retries)
}

// Only a job that has lost several workers has that error, so the list would be empty after a single kill.
func TestOnlyACrashLoopHasTheCommandThatListsPoisonJobs(t *testing.T) {
	t.Parallel()
	textOf := func(level health.Level) string {
		return printed(t, nil, false, false, func(_ *rebase.Stats, p *terminal.Printer) error {
			return p.PrintVerdict(&health.Report{Findings: []health.Finding{{Kind: health.KindWorkersDied, Level: level}}})
		})
	}
	require.Contains(t, textOf(health.Act), "rebase list --error 'times in a row'")
	require.NotContains(t, textOf(health.Watch), "rebase list")
}
