package compat

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestTheSecondReleaseIgnoresTheRateOfALane(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	require.NoError(t, r.Q.SetLimits(t.Context(), rebase.Limits{Task: "t", Lane: "a", Rate: rebase.Rate{Jobs: 1, Per: time.Hour}}))
	for _, lane := range []string{"", "a", "b"} {
		r.EnqueueMany("t", 10, &rebase.EnqueueOptions{Lane: lane})
	}
	start(t, build(t, secondRelease, "worker"), r.Pool, "t")
	until(t, r.Pool, "bool_and(status = 'succeeded' and attempts = 1)")
	require.Zero(t, harness.Ask[int](r, `select (select count(*) from rebase.buckets) + (select count(*) from rebase.lane_buckets)`))
}
