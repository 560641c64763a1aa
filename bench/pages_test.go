package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestPagesAreMeasured(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	got, _ := measure(t, "-n", "1", "-scale", "0.001", "-scenarios", "pages")
	for _, part := range []string{"overview", "overview.charts", "jobs.error", "jobs.error.list"} {
		require.Positive(t, got["pages."+part+" rebase"], part)
	}
}
