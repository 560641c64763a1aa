package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestOutputIsMeasured(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	got, _ := measure(t, "-n", "1", "-scale", "0.01", "-scenarios", "output")
	require.Positive(t, got["output.p50 rebase"])
	require.Contains(t, got, "output.worker rebase")
	require.Contains(t, got, "output.followers rebase")
}
