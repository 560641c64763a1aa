package compat

// Jobs that a release has left in the middle of sequences, dependencies, steps, waits and tries.

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// continueFlows lets one library begin the jobs of the program flows, and another one end them. Each calls Migrate.
func continueFlows(t *testing.T, begins, ends string) {
	r := harness.NewRigOn(t, pgtest.Empty(t))
	effects := func(pattern string) []string {
		return harness.List[string](r, `select what from effects where what ~ $1 order by n`, pattern)
	}
	run(t, build(t, begins, "flows"), r.Pool, "begin")
	require.ElementsMatch(t, []string{"charge", "limited"}, effects(""))
	run(t, build(t, ends, "flows"), r.Pool, "end")
	require.Equal(t, []string{"entry 1", "entry 2", "statement"}, effects("entry|statement"))
	require.Equal(t, []string{"charge", "pack", "ship <payment 7> ann bob"}, effects("charge|pack|ship"))
	require.Equal(t, []string{"limited", "rate of slow: 1 in 1h0m0s"}, effects("limited|rate"))
	require.Zero(t, r.Count(`status <> 'succeeded'`))
}

func TestTheFlowsOfAReleaseContinue(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	eachSince(t, schema20, func(t *testing.T, release string) { continueFlows(t, release, today) })
}

// Today's handler would charge successfully, so each result shows whether the stored outcome was used.
func TestTheTriesOfAReleaseKeepTheirOutcomes(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	eachSince(t, schema23, func(t *testing.T, release string) {
		r := harness.NewRigOn(t, pgtest.Empty(t))
		run(t, build(t, release, "tries"), r.Pool)
		require.NoError(t, r.Q.Migrate(t.Context()))
		_, err := r.Q.Redrive(t.Context(), rebase.Filter{Task: "pay"}, 0)
		require.NoError(t, err)
		r.Exec(`select rebase.signal(id, 'approved', 'null') from rebase.jobs`)
		_, err = r.Q.RunNow(t.Context(), rebase.Filter{Status: rebase.StatusPending})
		require.NoError(t, err)

		w := r.Worker(nil)
		rebase.Workflow[string, string]("pay").Handle(w, func(ctx context.Context, job *rebase.Job, _ string) (string, error) {
			receipt, failed, err := rebase.Try(ctx, job, "charge", func(context.Context) (string, error) { return today, nil }, nil)
			if err != nil {
				return "", err
			}
			if failed != nil {
				receipt = "not charged"
			}
			_, _, err = rebase.Signal[any]("approved").Await(ctx, job, time.Hour)
			return fmt.Sprintf("%.11s %d", receipt, len(receipt)), err
		}, nil)
		_, err = w.RunOnce(t.Context())
		require.NoError(t, err)
		require.Equal(t, []string{
			"large: xxxxxxxxxxx 524288",
			"tolerated: not charged 11",
			"returned: today 5",
			"has tries left: today 5",
		}, harness.List[string](r, `select concat(j.payload ->> 0, ': ', d.result ->> 0) from rebase.jobs j left join rebase.details d using (id) order by id`))
	})
}
