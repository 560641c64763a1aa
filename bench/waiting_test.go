package main

// The scenarios of sequences and steps, at a size at which their values have no meaning.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestSequencesAreMeasured(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	got, _ := measure(t, "-n", "1", "-scale", "0.002", "-systems", "rebase,river",
		"-scenarios", "sequences,sequences.one,sequences.parked,sequences.held,sequences.wake")
	require.Positive(t, got["sequences river"])
	for _, part := range []string{"", ".one.share", ".parked.share", ".held.share", ".wake.empty.ratio", ".wake.after.ratio", ".wake.parent.ratio"} {
		require.Positive(t, got["sequences"+part+" rebase"], part)
	}
	require.Contains(t, got, "sequences.one.lane.server rebase")
}

func TestStepsAreMeasured(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	got, _ := measure(t, "-n", "1", "-scale", "0.002", "-scenarios", "steps,steps.long,steps.wake",
		"-rebase-slots", "4", "-dbos-slots", "4", "-dbosdirect-slots", "4")
	for _, system := range []string{"rebase", "dbos", "dbosdirect"} {
		require.Positive(t, got["steps "+system], system)
		require.Contains(t, got, "steps.client "+system)
	}
	for _, part := range []string{"long.share", "wake.signal.ratio", "wake.received.ratio"} {
		require.Positive(t, got["steps."+part+" rebase"], part)
	}
}

func TestCallsOfChildrenAreMeasured(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	got, _ := measure(t, "-n", "1", "-scale", "0.002", "-scenarios", "steps.child",
		"-rebase-slots", "4", "-dbos-slots", "4", "-dbosdirect-slots", "4")
	for _, system := range []string{"rebase", "dbos", "dbosdirect"} {
		require.Positive(t, got["steps.child "+system], system)
		require.Contains(t, got, "steps.child.client "+system)
	}
	for _, part := range []string{"recipe", "share"} {
		require.Positive(t, got["steps.child."+part+" rebase"], part)
	}
}
