//go:build unix

package main

// One short run of each kind. The long runs, and the proof that the checker finds what is
// planted, are commands; see main.go.

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/child"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/verdict"
	"github.com/rebasejobs/rebase/internal/test/pgserver"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// TestMain makes the test binary a worker when it is started as one.
func TestMain(m *testing.M) {
	if child.Is() {
		os.Exit(child.Main(serve))
	}
	pgtest.Main(m)
}

// short is a run that fits into ./check.
var short = plan{Duration: 18 * time.Second, Workers: 3, Concurrency: 6, Visibility: 3 * time.Second, Rate: 60}

// Guarantees 1 to 12, all at the same time: whatever is done to processes, links, the server
// and its tables, no promise is broken.
func TestTortureBreaksNoPromise(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	p := short
	p.Needs = []string{"Sequence", "Step and StepTx", "Select", "HandleBatch"} // the rarer features would need a long run
	report := tortured(t, p, 1)
	require.Zero(t, len(report.Broken), report.String())
	for _, rule := range []string{"committed", "rows", "results", "attempts", "leases", "effects", "keys", "lanes", "wakes", "drains", "processes"} {
		require.NotZero(t, report.Counts[rule], "the rule %q had nothing to judge", rule)
	}
	for _, feature := range p.Needs {
		require.NotZero(t, report.Used[feature], "no job has used %s", feature)
	}
	require.Greater(t, len(report.Faults), 5, "the adversary did hardly anything: %v", report.Faults)
}

// The checker finds a fault that is planted: without a unique index of keys, two jobs with one key.
func TestTortureFindsWhatIsPlanted(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	p := short
	p.Duration, p.Plant = 12*time.Second, "key"
	report := tortured(t, p, 2)
	require.NotZero(t, len(report.Broken))
	require.Equal(t, "keys", report.Broken[0].Rule, report.String())
	require.Contains(t, report.String(), "the story of job")
}

// tortured runs a seed. It needs a server of its own, which only local binaries can give.
func tortured(t *testing.T, p plan, seed uint64) *verdict.Report {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	report, err := p.run(ctx, seed)
	if pgserver.Missing(err) && os.Getenv("REBASE_TEST_REQUIRE_ALL") == "" {
		t.Skipf("a server of the test's own needs local binaries: %v", err)
	}
	require.NoError(t, err)
	t.Cleanup(func() {
		if report.Dir != "" && !t.Failed() {
			require.NoError(t, os.RemoveAll(report.Dir))
		}
	})
	return report
}
