package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestEachShapeIsInsertedAndDrained(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	got, _ := measure(t, "-n", "1", "-scale", "0.005", "-scenarios", "shapes", "-systems", "rebase,river,gue", "-river-slots", "500", "-gue-slots", "4")
	for _, system := range []string{"rebase", "river", "gue"} {
		for _, shape := range []string{"order", "mail", "event"} {
			require.Positive(t, got["shapes."+shape+".insert "+system], "%s, %s", shape, system)
			require.Positive(t, got["shapes."+shape+".drain "+system], "%s, %s", shape, system)
		}
	}
}
