package claimer_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/worker/claimer/claimsql"
)

// A countedClaims counts the claims that a task has of its own, before they are sent.
type countedClaims struct{ statementCounter }

func (c *countedClaims) TraceBatchStart(ctx context.Context, _ *pgx.Conn, d pgx.TraceBatchStartData) context.Context {
	for _, q := range d.Batch.QueuedQueries {
		if q.SQL == claimsql.Lock {
			c.Add(1)
		}
	}
	return ctx
}

// Guarantee 14. A poll can find a job before its wake-up arrives, so the test repeats until a skim has been first.
func TestARateThatIsFarAwayNeedsNoClaimOfItsOwn(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	rate := rebase.Rate{Jobs: 1, Per: 24 * time.Hour, Burst: 1000}
	for name, way := range map[string]struct {
		options *rebase.TaskOptions
		limits  rebase.Limits
	}{
		"Rate":                {options: &rebase.TaskOptions{Rate: rate}},
		"LaneRate":            {options: &rebase.TaskOptions{LaneRate: rate}},
		"and LaneConcurrency": {options: &rebase.TaskOptions{Rate: rate, LaneConcurrency: 5}},
		"SetLimits":           {limits: rebase.Limits{Task: "rated", Rate: rate}},
		"SetLimits of a lane": {limits: rebase.Limits{Task: "rated", Lane: "a", Rate: rate}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var claims countedClaims
			r := harness.NewRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.ConnConfig.Tracer = &claims }))
			if way.options == nil {
				require.NoError(t, r.Q.SetLimits(t.Context(), way.limits))
			}
			w := r.Worker(nil)
			w.Register("rated", harness.Succeed, way.options)
			r.Start(w)
			producer := r.Elsewhere(rebase.Gated)

			jobs := 0
			for needed := true; needed; jobs++ {
				require.Less(t, jobs, 30, "each job has needed a claim of its own")
				r.WaitForSleep(w)
				before := claims.Load()
				job, err := producer.Enqueue(t.Context(), "rated", nil, inLane("a"))
				require.NoError(t, err)
				r.Ends(job.ID, rebase.StatusSucceeded)
				needed = claims.Load() > before
			}
			require.Equal(t, jobs, harness.Ask[int](r, `
				select round(extract(epoch from full_at - now()) / 86400)::int
				from (select full_at from rebase.buckets union all select full_at from rebase.lane_buckets) b`), "used tokens")
		})
	}
}
