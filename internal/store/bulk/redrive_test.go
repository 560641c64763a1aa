package bulk_test

// Redriving many dead letters. internal/test/api/behaviour/manage_test.go shows a taken key and two dead letters with
// one key; here are the filter, the limit, and everything that can be in the way of one job and must not end the sweep.

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// dead makes n dead letters of a task, each a second younger than the one before.
func dead(d *harness.Rig, task string, n int) {
	d.Exec(`insert into rebase.jobs (task, status, dead, attempts, runs, finished_at, last_error, history)
		select $1, 'failed', true, 3, 3, now() - (1000000 - i) * interval '1 s', 'error ' || i % 2, '[{"attempt": 3, "outcome": "failed"}]' from generate_series(1, $2::int) i`, task, n)
}

// The filter selects, the limit ends, the oldest go first; rows begin again.
func TestRedriveTakesTheOldestThatTheFilterSelects(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	dead(d, "a", 500)
	dead(d, "b", 5)
	d.Exec(`insert into rebase.jobs (task, status, finished_at) values ('a', 'succeeded', now()), ('a', 'cancelled', now())`)
	running := d.Offer("a", nil).ID
	d.Claimed(running)
	before := harness.Ask[string](d, `select j::text from rebase.jobs j where id = $1`, running)
	redrive := func(f rebase.Filter, limit, want int) {
		t.Helper()
		n, err := d.Q.Redrive(t.Context(), f, limit)
		require.NoError(t, err)
		require.Equal(t, want, n)
	}
	redrive(rebase.Filter{Task: "a", ErrorContains: "error 1"}, 3, 3)
	require.Equal(t, []int64{1, 3, 5}, harness.List[int64](d, `select id from rebase.jobs where status = 'pending' order by id`))
	require.True(t, harness.Ask[bool](d, `select attempts = 0 and runs = 3 and jsonb_array_length(history) = 1 and finished_at is null and not dead from rebase.jobs where id = 1`))
	redrive(rebase.Filter{Task: "a", Limit: 2}, 0, 2)
	redrive(rebase.Filter{Task: "a", Limit: 1}, 2, 1)
	redrive(rebase.Filter{Task: "a", Limit: 2}, 1, 1)
	redrive(rebase.Filter{Task: "a"}, 331, 331)
	redrive(rebase.Filter{Status: rebase.StatusFailed, Task: "a"}, 0, 162)
	redrive(rebase.Filter{Task: "a"}, 0, 0)
	redrive(rebase.Filter{}, 0, 5)
	require.Equal(t, before, harness.Ask[string](d, `select j::text from rebase.jobs j where id = $1`, running), "a running job is untouched")
	require.Equal(t, 2, harness.Ask[int](d, `select count(*) from rebase.jobs where status in ('succeeded', 'cancelled')`))
	for _, status := range []rebase.Status{rebase.StatusSucceeded, rebase.StatusPending, "odd"} {
		_, err := d.Q.Redrive(t.Context(), rebase.Filter{Status: status}, 0)
		require.ErrorContains(t, err, string(status))
	}
}

// A job whose row is locked is passed by, with a key or without.
func TestARedrivePassesLockedRowsBy(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	dead(d, "t", 6)
	d.Exec(`update rebase.jobs set idempotency_key = 'k' || id, key_hash = int8send(id) where id > 3`)
	tx := d.Begin(pgx.TxOptions{})
	_, err := tx.Exec(t.Context(), `select from rebase.jobs where id in (2, 5) for update`)
	require.NoError(t, err)
	n, err := d.Q.Redrive(t.Context(), rebase.Filter{}, 0)
	require.NoError(t, err)
	require.Equal(t, 4, n)
	require.Equal(t, []int64{2, 5}, harness.List[int64](d, `select id from rebase.jobs where status = 'failed' order by id`))
}

// So is one whose key a transaction that has not ended is about to take.
func TestARedrivePassesAKeyByThatIsBeingTaken(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	for _, key := range []string{"k", "another"} {
		d.Ended(d.Offer("t", harness.Keyed(key)).ID, rebase.StatusFailed)
	}
	tx := d.Begin(pgx.TxOptions{})
	_, err := d.Q.EnqueueTx(t.Context(), tx, "t", nil, harness.Keyed("k"))
	require.NoError(t, err)
	n, err := d.Q.Redrive(t.Context(), rebase.Filter{}, 0)
	require.NoError(t, err)
	require.Equal(t, 1, n)
	require.NoError(t, tx.Rollback(t.Context()))
	n, err = d.Q.Redrive(t.Context(), rebase.Filter{}, 0)
	require.NoError(t, err)
	require.Equal(t, 1, n, "it is free now")
}

// diesAgain makes each redriven job a dead letter again immediately, as a worker might that is
// quicker than the redrive.
func diesAgain(d *harness.Rig) {
	d.Exec(`create function dies_again() returns trigger language plpgsql as $$
		begin
			new.status := 'failed'; new.dead := true; new.runs := old.runs + 1; new.finished_at := clock_timestamp();
			return new;
		end $$`)
	d.Exec(`create trigger dies_again before update on rebase.jobs for each row when (old.dead and new.status = 'pending') execute function dies_again()`)
}

// A redrive without a limit ends, however soon the jobs fail again: it takes what was dead
// when it began, each once; with keys or without.
func TestARedriveTakesEachJobOnceAlsoIfItFailsAgainMeanwhile(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		key string
		n   int
	}{"without keys": {`null`, 1000}, "with keys": {`'k' || id`, 300}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := harness.NewRig(t)
			dead(d, "t", c.n)
			d.Exec(`update rebase.jobs set idempotency_key = ` + c.key + `, key_hash = case when ` + c.key + ` is not null then int8send(id) end`)
			diesAgain(d)
			ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
			defer cancel()
			for run, limit := range []int{0, c.n + 1} {
				n, err := d.Q.Redrive(ctx, rebase.Filter{Task: "t"}, limit)
				require.NoError(t, err)
				require.Equal(t, c.n, n)
				require.Equal(t, []int{4 + run}, harness.List[int](d, `select distinct runs from rebase.jobs`))
			}
		})
	}
}

// An end that the filter has, and that is earlier, holds; one in the future does not.
func TestARedriveEndsAtTheEarlierOfTheFiltersEndAndItsBeginning(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	dead(d, "t", 2)
	d.Exec(`update rebase.jobs set finished_at = clock_timestamp() + interval '1 h' where id = 2`) // as if it failed meanwhile
	for before, want := range map[time.Duration]int{-365 * 24 * time.Hour: 0, 2 * time.Hour: 1} {
		n, err := d.Q.Redrive(t.Context(), rebase.Filter{FinishedBefore: time.Now().Add(before)}, 0)
		require.NoError(t, err)
		require.Equal(t, want, n)
	}
	require.Equal(t, []int64{2}, harness.List[int64](d, `select id from rebase.jobs where dead`))
}

// A job that another session retried after it was listed, and that has succeeded since, does not run again.
func TestRedriveLeavesAJobThatHasSucceededSinceItWasListed(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	dead(d, "t", 600) // more than a batch, and fewer than the pages that were read for it
	d.Exec(`update rebase.jobs set idempotency_key = 'k' || id, key_hash = int8send(id)`)
	d.Exec(`create function meanwhile() returns trigger language plpgsql as $$
		begin
			update rebase.jobs set status = 'succeeded', dead = false where id = 600;
			return null;
		end $$`)
	d.Exec(`create trigger meanwhile after update on rebase.jobs for each row when (new.id = 1) execute function meanwhile()`)
	n, err := d.Q.Redrive(t.Context(), rebase.Filter{}, 0)
	require.NoError(t, err)
	require.Equal(t, 599, n)
	require.Equal(t, rebase.StatusSucceeded, d.Status(600))
}

// Redriven jobs run.
func TestRedrivenJobsRunAgain(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	dead(d, "t", 3)
	n, err := d.Q.Redrive(t.Context(), rebase.Filter{}, 2)
	require.NoError(t, err)
	require.Equal(t, 2, n)
	require.Equal(t, 2, d.Drain(map[string]rebase.Handler{"t": func(_ context.Context, job *rebase.Job) error {
		require.Equal(t, []int{1, 4}, []int{job.Attempts, job.Runs})
		return nil
	}}))
}

// Jobs with idempotency keys are redriven in batches, even if many keys are taken.
func TestRedriveTakesJobsWithKeysInBatches(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	dead(d, "t", 3000)
	d.Exec(`update rebase.jobs set idempotency_key = 'k' || id / 2, key_hash = int8send(id / 2)`)
	d.Exec(`insert into rebase.jobs (task, idempotency_key, key_hash) select 't', 'k' || i, int8send(i) from generate_series(1000, 1499) i`)
	n, err := d.Q.Redrive(t.Context(), rebase.Filter{}, 0)
	require.NoError(t, err)
	require.Equal(t, 1001, n, "one for each free key")
	require.LessOrEqual(t, harness.Ask[int](d, `select count(distinct xmin::text) from rebase.jobs where runs > 0 and not dead`), 10, "transactions")
	require.Equal(t, 0, harness.Ask[int](d, `select count(*) from rebase.jobs where dead and id % 2 = 1 and id < 2000`), "the newer one of each key")
}

// A job that the database refuses to change does not stop the others, and the error names it.
func TestRedriveContinuesAfterARefusedJob(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	dead(d, "t", 1200)
	d.Exec(`alter table rebase.jobs add constraint odd check (id not in (7, 900) or dead)`)
	n, err := d.Q.Redrive(t.Context(), rebase.Filter{}, 0)
	require.ErrorContains(t, err, "job 7: ")
	require.ErrorContains(t, err, "odd")
	require.Equal(t, 1198, n)
	require.Equal(t, []int64{7, 900}, harness.List[int64](d, `select id from rebase.jobs where dead order by id`))
}

// A whole batch of jobs whose keys are taken does not end the redrive.
func TestRedriveContinuesAfterABatchWithoutAFreeKey(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	dead(d, "t", 600)
	d.Exec(`update rebase.jobs set idempotency_key = 'k', key_hash = 'k' where id <= 550`)
	d.Exec(`insert into rebase.jobs (task, idempotency_key, key_hash) values ('t', 'k', 'k')`)
	n, err := d.Q.Redrive(t.Context(), rebase.Filter{}, 0)
	require.NoError(t, err)
	require.Equal(t, 50, n)
}

// Dead letters come in bursts, so the planner's statistics often know none of them. A partial index then seems empty, and a
// statement that may choose it reads all of it for each job.
func TestBulkOperationsReadFewIndexEntriesWhenTheStatisticsAreOld(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	const n = 2000
	d := harness.NewRig(t)
	d.Exec(`alter table rebase.jobs set (autovacuum_enabled = off)`)
	d.Exec(`insert into rebase.jobs (task, status, finished_at) select 't', 'succeeded', now() from generate_series(1, 2000)`)
	d.Exec(`analyze rebase.jobs`)
	d.Exec(`insert into rebase.jobs (task, status, dead, finished_at, idempotency_key, key_hash)
		select 't', 'failed', true, now() - i * interval '1 ms', 'k' || i, int8send(i) from generate_series(1, $1::bigint) i`, n)
	all := func(changed int, err error) {
		require.NoError(t, err)
		require.Equal(t, n, changed)
	}
	all(d.Q.Redrive(t.Context(), rebase.Filter{Task: "t"}, 0))
	d.Exec(`update rebase.jobs set run_at = now() + interval '1 hour' where status = 'pending'`)
	all(d.Q.RunNow(t.Context(), rebase.Filter{Task: "t"}))
	all(d.Q.CancelAll(t.Context(), rebase.Filter{Task: "t"}, ""))
	all(d.Q.DeleteAll(t.Context(), rebase.Filter{Status: rebase.StatusCancelled}))
	d.Pool.Reset() // a session reports its statistics when it ends
	require.Eventually(t, func() bool {
		return harness.Ask[int](d, `select n_tup_upd + n_tup_del from pg_stat_user_tables where relname = 'jobs'`) >= 5*n
	}, harness.Patience, 10*time.Millisecond)
	require.Less(t, harness.Ask[int](d, `select sum(idx_tup_read)::bigint from pg_stat_user_indexes where relname = 'jobs'`), 100*n)
}
