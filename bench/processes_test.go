package main

// Workers in child processes, with a private server.

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/bench/internal/results"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// measure runs the program on its own server, and returns the medians by scenario and system.
func measure(t *testing.T, flags ...string) (medians map[string]float64, dir string) {
	t.Helper()
	pgtest.InLong(t) // most scenarios run for a fixed time
	dir = t.TempDir()
	cfg, err := parse(append(flags, "-json", filepath.Join(dir, "run.json"), "-plot", dir), t.Output())
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	var out strings.Builder
	require.NoError(t, run(ctx, cfg, &out), out.String())
	data, err := os.ReadFile(filepath.Join(dir, "run.json"))
	require.NoError(t, err)
	var r results.Report
	require.NoError(t, json.Unmarshal(data, &r))
	medians = map[string]float64{}
	for _, s := range r.Summaries {
		medians[s.Scenario+" "+s.System] = s.Median
	}
	return medians, dir
}

func TestWorkersInOtherProcessesAreMeasured(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	got, _ := measure(t, "-n", "1", "-scale", "0.002", "-scenarios", "payload,multi,idle,memory", "-systems", "rebase,river")
	for _, system := range []string{"rebase", "river"} {
		for _, scenario := range []string{"payload.1k", "payload.10k", "multi", "memory", "memory.allocs"} {
			require.Positive(t, got[scenario+" "+system], scenario)
		}
		for _, scenario := range []string{"idle", "idle.client", "idle.server"} {
			require.Contains(t, got, scenario+" "+system)
		}
		require.Greater(t, got["memory "+system], 5.0, "MiB")
		require.Less(t, got["memory.allocs "+system], 100_000.0)
	}
	require.Positive(t, got["idle.client river"], "50 clients that poll every second use some time")
}

// The test ends before the default lease, so only the lock file can bring the jobs back.
func TestTheRecoveryAfterAKillIsMeasured(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	got, _ := measure(t, "-n", "1", "-scale", "0.05", "-scenarios", "recovery")
	require.Positive(t, got["recovery rebase"])
	require.Positive(t, got["recovery.held rebase"])
}
