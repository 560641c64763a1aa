package main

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
	"github.com/rebasejobs/rebase/bench/internal/systems"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Each queue and loop drains 200 jobs, prints and stores every value, and draws a picture. The values have no meaning in
// this test, but they must exist.
func TestASmallDrainOfEverySystemIsMeasuredAndKept(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	dir := t.TempDir()
	cfg, err := parse([]string{"-n", "1", "-scale", "0.002", "-scenarios", "drain", "-json", filepath.Join(dir, "run.json"), "-plot", dir}, t.Output())
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute) // the first run also compiles DBOS and installs packages
	defer cancel()
	var out strings.Builder
	require.NoError(t, run(ctx, cfg, &out), out.String())
	data, err := os.ReadFile(filepath.Join(dir, "run.json"))
	require.NoError(t, err)
	var r results.Report
	require.NoError(t, json.Unmarshal(data, &r))
	want := drain.systems
	if strings.Contains(out.String(), "SKIPPED scenario=drain") {
		t.Log("the queues on Node.js were left out:\n" + out.String())
		want = append([]*systems.System{systems.Ceiling, systems.Bare, systems.BareDelete}, systems.Queues...)
	}
	require.Len(t, r.Measurements, 2*len(want), "the rate and the processor time of each system")
	require.Len(t, r.Summaries, 2*len(want))
	for _, s := range want {
		require.Regexp(t, "RESULT scenario=drain system="+s.Name+`(\.\d+)? value=`, out.String())
	}
	require.Len(t, r.Discarded, 2, "the values of River's slower concurrency")
	for _, m := range r.Measurements {
		require.Positive(t, m.Value, m.System)
		require.Contains(t, []string{"jobs/s", "µs/job"}, m.Unit)
	}
	require.Contains(t, r.ServerSettings, "fsync = on")
	picture, err := os.ReadFile(filepath.Join(dir, "drain.svg"))
	require.NoError(t, err)
	require.Contains(t, string(picture), "<svg")
}

// A misspelt name ends the run before the first measurement.
func TestUnknownNamesAreRefused(t *testing.T) {
	t.Parallel()
	for flags, want := range map[string]string{
		"-scenarios drain,drian": `unknown scenario "drian"`,
		"-systems rivers":        `unknown system "rivers"`,
		"-n 0":                   "not a number above 0",
		"-n 1.5":                 "not a whole number",
		"-ceiling-batch 0":       "must be positive",
		"drain":                  `unexpected argument "drain"`,
	} {
		_, err := parse(strings.Fields(flags), t.Output())
		require.ErrorContains(t, err, want)
	}
	cfg, err := parse([]string{"-scenarios", "held,drain"}, t.Output())
	require.NoError(t, err)
	require.Equal(t, []string{"drain", "held"}, cfg.Scenarios)
}
