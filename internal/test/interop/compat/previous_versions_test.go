package compat

// The previous release continues and shows the jobs that today's code has patched, stopped, or given a Version.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func versionedToday(t *testing.T) *shop {
	s := shopOf(t, previous)
	s.migrate()
	s.leaveVersions(today)
	return s
}

func TestThePreviousReleaseObeysTodaysVersions(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	versionedToday(t).finishVersions(previous)
}

func TestThePreviousCommandLineShowsAndRepairsJobsWithAVersion(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := versionedToday(t)
	s.commandLine(t, "migrate")
	s.commandLine(t, "check")
	require.Contains(t, s.commandLine(t, "list", "--status", "pending"), "order")
	for name, want := range map[string]string{
		"snoozed":  "its handler snoozed it",
		"early":    `waits for "approved"; its last step was "reserve"`,
		"raised":   `waits for "checked"; its last step was "check"`,
		"stopped":  "the job needs Version 2, but this worker has Version 1",
		"replaced": "a newer enqueue with its key will change it",
	} {
		require.Contains(t, s.commandLine(t, "show", s.orders[name]), want)
	}

	s.commandLine(t, "cancel", s.orders["raised"])
	s.commandLine(t, "retry", s.orders["raised"])
	require.Equal(t, []string{"code 2", "code patched: check 3"}, s.versionRows("raised"), "it continues after its steps")
	s.clearAll()
	s.work(today, patched, 4)
	s.commandLine(t, "retry", s.orders["raised"])
	s.work(today, patched, 5)
	require.Equal(t, []string{"code 5"}, s.versionRows("raised"), "it has started from the beginning")
}
