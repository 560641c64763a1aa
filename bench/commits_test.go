package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The test is not parallel, because it counts the commits and the jobs between two times of the clock.
// The scenario measures a speed, so only its timed run can show that it works.
func TestDelayedCommitsAreMeasuredWithAndWithoutWorkers(t *testing.T) {
	pgtest.InLong(t)
	got, _ := measure(t, "-n", "1", "-scale", "0.4", "-scenarios", "commits.20.four", "-systems", "rebase,riverdefaults")
	for _, system := range []string{"rebase", "riverdefaults"} {
		value := func(part string) float64 { return got["commits.20.four"+part+" "+system] }
		require.InEpsilon(t, value("")/value(".alone"), value(".share"), 0.001, system)
		require.Positive(t, value(".pace"), "the workers of %s run jobs", system)
		require.GreaterOrEqual(t, value(".alone.p99"), 20.0, "commit_delay applies to %s", system)
	}
}
