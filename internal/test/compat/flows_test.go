package compat

// Sequences, dependencies, steps, waits and the rates of lanes, which the third release has added.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Today's program migrates the database. So the first case is an upgrade, and the second one is a rollback.
func TestEachReleaseContinuesTheFlowsOfTheOther(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	eachSince(t, thirdRelease, func(t *testing.T, release string) {
		old, current := build(t, release, "flows"), build(t, today, "flows")
		for _, programs := range [][2]string{{old, current}, {current, old}} {
			r := harness.NewRigOn(t, pgtest.Empty(t))
			effects := func(pattern string) []string {
				return harness.List[string](r, `select what from effects where what ~ $1 order by n`, pattern)
			}
			run(t, programs[0], r.Pool, "begin")
			require.ElementsMatch(t, []string{"charge", "limited"}, effects(""))
			run(t, programs[1], r.Pool, "end")
			require.Equal(t, []string{"entry 1", "entry 2", "statement"}, effects("entry|statement"))
			require.Equal(t, []string{"charge", "pack", "ship <payment 7> ann bob"}, effects("charge|pack|ship"))
			require.Equal(t, []string{"limited", "rate of slow: 1 in 1h0m0s"}, effects("limited|rate"))
			require.Zero(t, r.Count(`status <> 'succeeded'`))
		}
	})
}
