package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The test is not parallel, because the process has one counter of delays. A pool can add a ping after a pause, and
// River a notification.
func TestAWriteHasTheRoundTripsOfItsCallAndEachIsDelayed(t *testing.T) {
	pgtest.InLong(t)
	got, _ := measure(t, "-n", "1", "-scale", "0.1", "-scenarios", "write")
	for key, trips := range map[[2]string]float64{{"1", "rebase"}: 1, {"1.tx", "rebase"}: 4, {"1", "riverdefaults"}: 4, {"1", "gue"}: 4} {
		value := func(part string) float64 { return got["write."+key[0]+part+" "+key[1]] }
		require.GreaterOrEqual(t, value(".trips"), trips, key)
		require.LessOrEqual(t, value(".trips"), trips+2, key)
		require.GreaterOrEqual(t, value(".delay"), 1.0, key)
	}
}
