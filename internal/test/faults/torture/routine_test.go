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
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Deploys, restarts of the server, cut connections, a blocked or a slow log and rewrites of tables are not among the
// causes for which finished work can run again. The rule "coverage" fails a run that did too little.
//
// Guarantee 19 names the main causes. These are their details, and the rare causes:
//   - A shutdown cannot store a result by ShutdownTimeout, or a step within 3 s after the end of the handler's context.
//   - The worker is frozen or cut off for a whole lease, or the server's clock jumps. For a step, an outage of nine
//     tenths of the lease has the same effect. The hooks of the pool, such as BeforeConnect and a Tracer, also run on
//     the worker's own connections, so a hook that blocks cuts the worker off.
//   - The step's value is invalid, or one of the user's triggers or constraints rejects it.
//   - The write of a step has waited 10 s for a lock, a connection or a reply, and then meets one of the user's limits:
//     the end of the step's context, a timeout of the server or PgBouncer, or their number of connections.
func TestRoutineEventsRepeatNoFinishedWork(t *testing.T) {
	pgtest.InCheck(t)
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
