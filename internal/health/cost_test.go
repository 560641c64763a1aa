package health_test

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

// fillSQL makes $1 jobs of 200 tasks with 50 lanes each: a tenth each of overdue jobs, retries and dead letters, and succeeded jobs.
const fillSQL = `
insert into rebase.jobs (task, lane, status, dead, finished_at, attempts, last_error, run_at, created_at)
select case when t = 0 then $2 else 't' || t end, 'lane ' || i / 2000 % 50,
  case when k < 2 then 'pending' when k = 2 then 'failed' else 'succeeded' end, k = 2, case when k >= 2 then now() - i * interval '1 ms' end,
  least(k, 1), case when k in (1, 2) then 'order ' || i || ': status 503' end, now() + case when k = 1 then interval '1 hour' else '-1 hour' end,
  now() - interval '1 hour'
from generate_series(1, $1::int) i, lateral (select i % 200 as t, i / 200 % 10 as k) x`

// jobsReadSQL returns the number of rows of rebase.jobs and entries of its indexes that the transaction has read.
const jobsReadSQL = `
select sum(pg_stat_get_xact_tuples_returned(c.oid))::int
from pg_class c
where c.oid = 'rebase.jobs'::regclass or c.oid in (select i.indexrelid from pg_index i where i.indrelid = 'rebase.jobs'::regclass)`

// The queue is in deep trouble, so that the checks read as much as they can.
func TestTheVerdictReadsALimitedNumberOfJobs(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	s := newScene(t)
	jobs := harness.Rounds(60_000, 5_000_000)
	s.Exec(fillSQL, jobs, webhook.Task)
	s.Exec(`insert into rebase.workers (id, host, tasks, concurrency, lease)
		select 'w', 'h', array_agg('t' || i) || $1::text, 5, '5 min' from generate_series(1, 199) i`, webhook.Task)
	s.Exec(`insert into rebase.limits (task, lane, held_until) select 't' || i, 'lane 0', now() + interval '1 hour' from generate_series(2, 199) i`) // t1 is late without a hold
	s.Exec(`analyze rebase.jobs`)
	s.Exec(`update rebase.workers set seen_at = now()`)
	stats, r := s.Stats(), health.Operator(s.Q)

	tx := s.Begin(pgx.TxOptions{})
	read := func() (n int) {
		require.NoError(t, tx.QueryRow(s.ctx, jobsReadSQL).Scan(&n))
		return n
	}
	before, rounds, began := read(), 0, time.Now()
	ctx := r.Pool.ReadWith(s.ctx, readIn(t, tx, &rounds))
	report, err := health.Check(ctx, r, stats)
	require.NoError(t, err)
	require.Subset(t, kinds(report), []health.Kind{health.KindDeadLetters, health.KindStalled, health.KindHold})
	t.Logf("%d jobs: %d rounds read %d in %v", jobs, rounds, read()-before, time.Since(began))
	require.Less(t, read()-before, jobsRead)
	require.Less(t, rounds, 80)
}

// jobsRead is the limit for a whole check. In the small table, it is less than one scan. In the large one, all tasks
// exceed StatsCap, and the search for unseen lanes adds 150 entries for each.
var jobsRead = harness.Rounds(20_000, 120_000)
