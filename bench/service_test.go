package main

// These tests are not parallel. A service is measured between two times of the clock, and on a saturated machine the
// first reading of its counters can come after its last job.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The run fails unless every job succeeds exactly once, including the delayed and the retried ones.
func TestAServiceIsMeasuredForEachSystemAndForm(t *testing.T) {
	pgtest.InLong(t)
	got, _ := measure(t, "-n", "1", "-scale", "0.25", "-scenarios", "service.mixed,service.mode", "-systems", "rebase,riverdefaults")
	for _, value := range []string{"pace", "cpu", "pages", "tx", "p50", "p99"} {
		require.Positive(t, got["service.mixed."+value+" rebase"], value)
		require.Positive(t, got["service.mixed."+value+" riverdefaults"], value)
		require.Positive(t, got["service.mode.prepared."+value+" rebase"], value)
		require.Positive(t, got["service.mode.describe."+value+" rebase"], value)
	}
}

func TestAServiceIsMeasuredInAnOldQueue(t *testing.T) {
	pgtest.InLong(t)
	got, _ := measure(t, "-n", "1", "-scale", "0.1", "-scenarios", "service.backlog", "-systems", "rebase,riverdefaults")
	require.Positive(t, got["service.backlog.tx rebase"])
	require.Positive(t, got["service.backlog.tx riverdefaults"])
}

// The run fails if a job of a blocked lane is counted, or if a job of another lane does not start.
func TestAServiceIsMeasuredWithAndWithoutABlockedBacklog(t *testing.T) {
	pgtest.InLong(t)
	got, _ := measure(t, "-n", "1", "-scale", "0.1", "-scenarios", "service.blocked", "-systems", "rebase")
	for _, block := range []string{"paused", "rate", "concurrency"} {
		name := "service.blocked." + block
		require.InEpsilon(t, got[name+".with.cpu rebase"]/got[name+".without.cpu rebase"], got[name+".with.ratio rebase"], 0.01)
	}
}
