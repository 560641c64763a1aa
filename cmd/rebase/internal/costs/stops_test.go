package costs_test

// The verdict after a deploy that has stopped very many jobs.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// stoppedSQL adds $1 jobs with ids above a million, which have been stopped for 20 minutes.
const stoppedSQL = `
with jobs as (
  insert into rebase.jobs (id, task, detailed, runs, run_at, history)
  select 1000000 + i, 'order', true, 2, now() + interval '5 min', jsonb_build_array(
    jsonb_build_object('run', 1, 'outcome', 'stopped', 'ended_at', now() - interval '20 min'),
    jsonb_build_object('run', 2, 'outcome', 'stopped', 'ended_at', now()))
  from generate_series(1, $1::int) i
  returning id
)
insert into rebase.details (id, stopped_at) select id, now() - id % 1000000 * interval '1 ms' from jobs`

func TestTheVerdictHasACapAmongStoppedJobs(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	const size = 30_000
	r := command("health").grows(verdict...)
	measure := func(jobs int) cost {
		q := newQueue(t, 1000)
		q.Exec(stoppedSQL, jobs)
		q.Exec(`vacuum analyze rebase.jobs, rebase.details`)
		q.last = 2_000_000
		_, report := q.rebase("health", "--timeout", "10m")
		require.Contains(t, report, "1,000 jobs have stopped")
		return q.measure(t, r.run)
	}
	small, large := measure(size/10), measure(size)
	t.Logf("the cost grows from %+v to %+v", small, large)
	require.True(t, large.within(r.allowed(small, size)))
}
