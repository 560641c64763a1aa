package retention_test

// Deleting old jobs leaves most of the time to due jobs. With REBASE_LONG=1, a test also logs the rates of a drain with nothing
// to delete and with a million expired rows.

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// drained runs n jobs to their end alongside old expired rows and returns how many it did in a
// second, and how many old rows were left then. With awaitSweep, the worker runs until it has deleted them all.
func drained(t *testing.T, n, old int, awaitSweep bool) (rate float64, left int) {
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.jobs (task, status, finished_at) select 'old', 'succeeded', now() - interval '4 days' - i * interval '1 ms' from generate_series(1, $1::int) i`, old)
	r.Exec(`insert into rebase.jobs (task) select 'x' from generate_series(1, $1::int)`, n)
	r.Exec(`vacuum analyze rebase.jobs`)
	var begun atomic.Int64
	first, last := make(chan struct{}), make(chan struct{})
	s := r.Handle("x", &rebase.WorkerOptions{Concurrency: 20}, func(context.Context, *rebase.Job) error {
		switch begun.Add(1) {
		case 1:
			close(first)
		case int64(n):
			close(last)
		}
		return nil
	})
	harness.Await(t, first)
	start := time.Now()
	select {
	case <-last:
	case <-time.After(20 * time.Minute):
		require.FailNow(t, "not drained")
	}
	rate = float64(n) / time.Since(start).Seconds()
	left = r.Count("task = 'old'")
	if awaitSweep {
		r.Until(func() bool { return r.Count("task = 'old'") == 0 }, "all that has expired is gone")
	}
	require.NoError(t, s.Stop())
	require.Equal(t, n, r.Count("status = 'succeeded' and task = 'x'"))
	return rate, left
}

func TestJobsRunWhileOldRowsAreDeleted(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	rate, _ := drained(t, 3_000, 5_000, true)
	require.Positive(t, rate)
}

func TestJobsRunWhileAMillionOldRowsAreDeleted(t *testing.T) {
	if !harness.Long() {
		t.Skip("takes minutes: set REBASE_LONG=1")
	}
	without, _ := drained(t, 2_000_000, 0, false)
	with, left := drained(t, 2_000_000, 1_000_000, false)
	t.Logf("%.0f jobs/s with nothing to delete, %.0f jobs/s beside the deleting of %d rows: %.2f", without, with, 1_000_000-left, with/without)
	require.Less(t, left, 1_000_000, "some were deleted meanwhile")
}

// A busy machine can only lengthen the rests, so the bound holds at any speed.
func TestASweepRestsNineTimesAsLongAsABatchTook(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.jobs (task, status, finished_at) select 'old', 'succeeded', now() - interval '4 days' - i * interval '1 ms' from generate_series(1, 2000) i`)
	r.Exec(`create table batches (at timestamptz, tx xid8 primary key)`)
	r.Exec(`create function slow() returns trigger language plpgsql as $$ begin
		insert into public.batches select clock_timestamp(), pg_current_xact_id() from gone limit 1 on conflict do nothing;
		if found then perform pg_sleep(0.05); end if;
		return null;
	end $$`)
	r.Exec(`create trigger slow after delete on rebase.jobs referencing old table as gone for each statement execute function slow()`)
	r.Handle("x", nil, harness.Succeed)
	r.Until(func() bool { return r.Count("task = 'old'") == 0 }, "all are gone")
	shortest := harness.Ask[time.Duration](r, `select min(gap) from (select at - lag(at) over (order by at) from batches) b (gap)`)
	require.GreaterOrEqual(t, shortest, 10*50*time.Millisecond)
}
