//go:build unix

package verdict_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/faults/torture/verdict"
)

func TestEachRuleMustCheckSomethingInOneOfTheSeeds(t *testing.T) {
	t.Parallel()
	sum := &verdict.Summary{Rules: []string{"keys", "lanes"}}
	sum.Add(&verdict.Report{Counts: map[string]int{"keys": 1}})
	require.EqualError(t, sum.Err(), "these rules checked nothing: lanes")

	sum.Add(&verdict.Report{Counts: map[string]int{"lanes": 1}})
	require.NoError(t, sum.Err())

	sum.Add(&verdict.Report{Broken: []verdict.Violation{{Rule: "keys"}}})
	require.EqualError(t, sum.Err(), "promises were broken")
}
