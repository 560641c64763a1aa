//go:build unix

package main

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/faults/torture/routine"
	"github.com/rebasejobs/rebase/internal/test/pgserver"
)

// Deploys, restarts of the server, cut connections, a blocked or a slow log and rewrites of tables are not among the
// causes for which finished work can run again. The rule "coverage" fails a run that did too little.
func TestRoutineEventsRepeatNoFinishedWork(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	report, err := routine.Plan{Rounds: 1}.Run(ctx, 1)
	if pgserver.Missing(err) && os.Getenv("REBASE_TEST_REQUIRE_ALL") == "" {
		t.Skipf("a server of the test's own needs local binaries: %v", err)
	}
	require.NoError(t, err)
	require.Zero(t, len(report.Broken), report.String())
	for _, rule := range routine.Rules {
		require.NotZero(t, report.Counts[rule], "the rule %q had nothing to judge", rule)
	}
	t.Log(report)
}
