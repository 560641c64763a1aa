package main

import (
	"context"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The number of writes for a job is fixed. A claim is a HOT update. A result moves the row from one index to another, so it
// adds an entry there and another one to the primary key.
func TestTheAnatomyOfADrainShowsWhatAJobWrites(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	dir := t.TempDir()
	cfg, err := parse([]string{"-anatomy", "-systems", "rebase", "-scale", "0.1", "-profile", dir}, t.Output())
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	var out strings.Builder
	err = run(ctx, cfg, &out)
	require.NoError(t, err, out.String())
	if strings.Contains(out.String(), "with its contrib modules") && os.Getenv("REBASE_TEST_REQUIRE_ALL") == "" {
		t.Skip(out.String())
	}
	for name, want := range map[string]map[string]float64{
		"drain":       {"B-tree entries": 2, "TOAST rows written": 0},
		"payload.10k": {"B-tree entries": 2, "TOAST rows written": 0, "TOAST rows deleted": 0},
		"insert":      {"row locks": 0, "B-tree entries": 2},
		"insert.keys": {"row locks": 0, "B-tree entries": 3},
	} {
		_, text, _ := strings.Cut(out.String(), "## "+name+", a job\n")
		for line, value := range want {
			require.InDelta(t, value, tableValue(t, text, line), 0.3, "%s: %s\n%s", name, line, text)
		}
		// The insert or the result. A claim is a HOT update, and so is the mark of a job that has run for a second.
		require.InDelta(t, 1, tableValue(t, text, "row versions")-tableValue(t, text, "of them HOT"), 0.3, "%s\n%s", name, text)
		require.InDelta(t, 600, tableValue(t, text, "WAL, bytes"), 400, name)
		require.FileExists(t, dir+"/anatomy-"+name+"-rebase.pprof")
	}
	// A claim locks each row. Depending on the timing, some results also do: those of small claims, and those that find their page full.
	_, drained, _ := strings.Cut(out.String(), "## drain, a job\n")
	require.InDelta(t, 1.4, tableValue(t, drained, "row locks"), 0.45, drained)
	for _, statement := range []string{"claim", "results", "settings"} {
		require.Contains(t, out.String(), "\n  "+statement+" ", "the statement isn't known by its text any more")
	}
}

// tableValue returns the first number of a line.
func tableValue(t *testing.T, text, line string) float64 {
	t.Helper()
	_, rest, found := strings.Cut(text, "\n"+line)
	require.True(t, found, text)
	v, err := strconv.ParseFloat(strings.Fields(rest)[0], 64)
	require.NoError(t, err, rest)
	return v
}
