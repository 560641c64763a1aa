package bulk_test

// Operations on jobs that other transactions change or lock at the same time.

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Guarantee 2. With a limit of 2, the locked job 1 and job 2 are a batch. Its commit retries job 3, which is already listed.
func TestDeleteAllLeavesADeadLetterThatWasRetriedSinceItWasListed(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.jobs (task, status, dead, finished_at) select 't', 'failed', true, now() from generate_series(1, 3)`)
	r.Exec(`create function retry() returns trigger language plpgsql as $$ begin
		update rebase.jobs set status = 'pending', dead = false, finished_at = null where id = 3;
		return null;
	end $$`)
	r.Exec(`create trigger retry after delete on rebase.jobs for each row execute function retry()`)
	r.Hold(1)
	n, err := r.Q.DeleteAll(t.Context(), rebase.Filter{Status: rebase.StatusFailed, Limit: 2})
	require.NoError(t, err)
	require.Equal(t, 1, r.Count(`id = 3 and status = 'pending'`))
	require.Equal(t, 1, n)
}

// The commit of the first batch claims job 3, which is already listed.
func TestCancelAllOfPendingJobsLeavesAJobThatWasClaimedSinceItWasListed(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.EnqueueMany("t", 3, nil)
	r.Exec(`create function claim() returns trigger language plpgsql as $$ begin
		update rebase.jobs set status = 'running', fence = 7 where id = 3;
		return null;
	end $$`)
	r.Exec(`create trigger claim after update on rebase.jobs for each row when (old.id = 2) execute function claim()`)
	r.Hold(1)
	n, err := r.Q.CancelAll(t.Context(), rebase.Filter{Status: rebase.StatusPending, Limit: 2}, "")
	require.NoError(t, err)
	require.Equal(t, rebase.StatusRunning, r.Job(3).Status)
	require.Equal(t, 1, n)
}

// The lock of a foreign key allows an update, but not a deletion.
func TestDeleteAllDoesNotCancelAJobThatItSkips(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	id := d.Offer("t", harness.Keyed("k")).ID
	_, err := d.Begin(pgx.TxOptions{}).Exec(t.Context(), `select from rebase.jobs for key share`)
	require.NoError(t, err)
	n, err := d.Q.DeleteAll(t.Context(), rebase.Filter{Task: "t"})
	require.NoError(t, err)
	require.Zero(t, n)
	require.Equal(t, rebase.StatusPending, d.Status(id))
}

func TestADeleteThatWaitsForALockAlsoEndsTheEnqueuesOfItsJob(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.EnqueueIndex(1, harness.Replaced("k")).ID
	r.EnqueueIndex(2, harness.Replaced("k"))
	release, done := r.Hold(id), make(chan error, 1)
	go func() {
		err := r.Q.Delete(t.Context(), id)
		for pg.IsLockTimeout(err) { // on a busy machine, the test may hold the lock for longer than Delete waits
			err = r.Q.Delete(t.Context(), id)
		}
		done <- err
	}()
	r.Until(func() bool {
		return harness.Ask[bool](r, `select count(*) > 0 from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'`)
	}, "Delete waits")
	release()
	require.NoError(t, harness.Await(t, done))
	require.Empty(t, r.RanOnce())
}

// The commit of the first batch changes jobs 3 and 4, which are already listed. Only their status shows the change.
func TestRunNowLeavesJobsThatWereClaimedOrCancelledSinceTheyWereListed(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.EnqueueMany("t", 4, &rebase.EnqueueOptions{Delay: time.Hour})
	r.Exec(`create function change() returns trigger language plpgsql as $$ begin
		update rebase.jobs set status = 'running', fence = 7 where id = 3;
		update rebase.jobs set status = 'cancelled', finished_at = now() where id = 4;
		return null;
	end $$`)
	r.Exec(`create trigger change after update on rebase.jobs for each row when (old.id = 2) execute function change()`)
	r.Hold(1)
	n, err := r.Q.RunNow(t.Context(), rebase.Filter{Task: "t", Limit: 2})
	require.NoError(t, err)
	require.Equal(t, 1, n)
	require.Equal(t, 2, r.Count(`status <> 'pending' and run_at > now()`))
}

// No worker takes over the enqueues before RunNow.
func TestRunNowStartsADebouncedJobUnlessALaterEnqueuePostponesIt(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	quiet := &rebase.EnqueueOptions{IdempotencyKey: "k", Debounce: time.Hour}
	r.EnqueueIndex(1, quiet)
	require.NoError(t, second(r.Q.RunNow(t.Context(), rebase.Filter{Task: "index"})))
	r.EnqueueIndex(2, quiet)
	require.Empty(t, r.RanOnce())
	r.EnqueueIndex(3, quiet)
	require.NoError(t, second(r.Q.RunNow(t.Context(), rebase.Filter{Task: "index"})))
	require.Equal(t, []int{3}, r.RanOnce())
}
