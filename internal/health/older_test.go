package health_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Version 30 has the stops of Strict, but no versions of jobs.
func TestTheVerdictFindsAStoppedJobOnVersion30(t *testing.T) {
	t.Parallel()
	s := sceneOn(t, harness.NewRigOn(t, pgtest.Empty(t)))
	s.MigrateTo(30)
	s.stopOrders(1)
	s.after("16 min", sleepsIn("new"))
	require.Equal(t, "Act now: a job of order has stopped", s.verdict().Heading)
}
