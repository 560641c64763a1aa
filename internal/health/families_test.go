package health_test

import (
	"context"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// cmd/rebase/internal/advice runs the repairs of families.

func TestARepairSaysThatItIsPartialIfNewerDeadLettersHideSomeOfItsJobs(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	s.IdleWorker("order", "charge", "mail")
	s.EnqueueMany("order", 30, nil)
	s.Once("order", nil, harness.Calls("charge"))
	s.Once("charge", nil, func(context.Context, *rebase.Job) error { return rebase.Permanent(harness.ErrBoom) })
	s.Once("order", nil, harness.Calls("charge"))
	advice := func() string {
		findings := s.verdict().Findings
		i := slices.IndexFunc(findings, func(f health.Finding) bool { return f.Task == "order" })
		require.NotEqual(t, -1, i)
		return findings[i].Next
	}
	const partial = "Only some of the jobs were checked"
	require.NotContains(t, advice(), partial)

	s.Exec(`insert into rebase.jobs (task, status, dead, finished_at, last_error)
		select 'mail', 'failed', true, now(), 'bounced' from generate_series(1, $1)`, selection.MaxGrouped-10)
	require.Contains(t, advice(), partial)
}

func TestTheVerdictHasTheRepairOfEachFamilyOnce(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	s.IdleWorker("order", "charge", "trip", "book")
	for parent, child := range map[string]string{"order": "charge", "trip": "book"} {
		s.Enqueue(parent, nil)
		s.Once(parent, nil, harness.Calls(child))
		s.Once(child, nil, returns(rebase.Permanent(harness.ErrBoom)))
		s.Once(parent, nil, harness.Calls(child))
	}
	findings := s.verdict().Findings
	require.Len(t, findings, 4)
	repairs := 0
	for _, f := range findings {
		if f.Steps != nil {
			repairs++
			require.Equal(t, health.RepairFamily, f.Action)
			require.NotContains(t, f.Next, "An earlier finding")
		} else {
			require.Empty(t, f.Action)
			require.Contains(t, f.Next, "An earlier finding of the verdict has the repair.")
		}
	}
	require.Equal(t, 2, repairs)
	require.NotNil(t, findings[0].Steps)
}
