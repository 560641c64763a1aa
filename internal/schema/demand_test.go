package schema_test

// The number that rebase.demand returns alongside closed lanes. Package repository tests the autoscaler's query.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestAPauseHidesNoDemandOfAnotherTaskOrLane(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	require.NoError(t, r.Q.PauseTask(t.Context(), "report"))
	require.NoError(t, r.Q.PauseLane(t.Context(), "mail", "ann"))
	for _, crashes := range []int{0, 2} {
		for _, job := range []struct{ task, lane string }{{"mail", ""}, {"mail", "bob"}, {"sync", "ann"}} {
			r.Exec(`update rebase.jobs set crashes = $2 where id = $1`, r.Enqueue(job.task, &rebase.EnqueueOptions{Lane: job.lane}), crashes)
		}
	}
	require.Equal(t, 6, harness.Ask[int](r, `select rebase.demand()`))
}

func TestDemandCountsEachJobAroundTheBacklogOfAPausedLaneOnce(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	require.NoError(t, r.Q.PauseLane(t.Context(), "mail", "bob"))
	r.Enqueue("mail", &rebase.EnqueueOptions{Lane: "cy"})
	r.EnqueueMany("mail", 1000, &rebase.EnqueueOptions{Lane: "bob"})
	for _, lane := range []string{"", "ann", "dee"} {
		r.Enqueue("mail", &rebase.EnqueueOptions{Lane: lane})
	}
	require.Equal(t, 4, harness.Ask[int](r, `select rebase.demand()`))
}
