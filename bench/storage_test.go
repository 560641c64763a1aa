package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestALargerPayloadTakesMoreStorage(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	got, _ := measure(t, "-n", "1", "-scale", "0.02", "-scenarios", "storage", "-systems", "rebase,river")
	for _, system := range []string{"rebase", "river"} {
		require.Greater(t, got["storage.wal "+system], 120.0)
		require.Greater(t, got["storage.1k.stored "+system], got["storage.stored "+system]+500)
	}
}
