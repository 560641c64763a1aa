package reaper_test

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// heldBy returns a job that the worker has started, with a lease of an hour.
func heldBy(r *harness.Rig, worker string) int64 {
	id := r.Enqueue("x", nil)
	r.Exec(`update rebase.jobs set status = 'running', attempts = 1, runs = 1, fence = id, locked_by = $2, started_at = now(),
		locked_until = now() + interval '1 hour' where id = $1`, id, worker)
	r.Exec(`insert into rebase.claims (token, locked_until, lease, worker, ids) values ($1, now() + interval '1 hour', '1 hour', $2, array[$1::bigint])`, id, worker)
	return id
}

// Guarantee 5: Reclaim notifies the workers of other processes, and ends the wait of restarted jobs.
func TestReclaimFreesTheJobsOfOneWorker(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	running, restarted, delayed, other := heldBy(r, "gone"), heldBy(r, "gone"), heldBy(r, "gone"), heldBy(r, "gone-too")
	require.NoError(t, r.Q.Restart(t.Context(), restarted, 0))
	require.NoError(t, r.Q.Restart(t.Context(), delayed, 10*time.Minute))
	harness.NewRigOn(t, r.Pool).Sleeper(nil, "x")
	n, err := r.Q.Reclaim(t.Context(), "gone")
	require.NoError(t, err)
	require.Equal(t, 3, n)
	require.Equal(t, 1, r.Ends(running, rebase.StatusSucceeded).Attempts)
	r.Ends(restarted, rebase.StatusSucceeded)
	require.Equal(t, 2, r.Count("finished_at < created_at + interval '25 s'"), "before the next heartbeat")
	require.Equal(t, 1, r.Count("id = $1 and run_at = updated_at + interval '10 min'", delayed))
	require.Equal(t, "gone-too", r.Job(other).LockedBy)

	n, err = r.Q.Reclaim(t.Context(), "gone")
	require.NoError(t, err)
	require.Zero(t, n)
	for _, bad := range []string{"", "a\x00"} {
		_, err = r.Q.Reclaim(t.Context(), bad)
		require.ErrorAs(t, err, new(*rebase.PayloadError))
	}
}

// Guarantee 5: between the proof of a death and the reaper, the job's row still has its long lease.
func TestARestartDoesNotWaitForAWorkerThatIsKnownToBeDead(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	restarted, delayed := heldBy(r, "gone"), heldBy(r, "gone")
	r.Exec(`select rebase.reclaim('gone', now(), 0)`) // as the worker that finds the lock file does
	require.NoError(t, r.Q.Restart(t.Context(), restarted, 0))
	require.NoError(t, r.Q.Restart(t.Context(), delayed, 10*time.Minute))
	require.Equal(t, 1, r.Count("id = $1 and run_at = updated_at", restarted))
	require.Equal(t, 1, r.Count("id = $1 and run_at = updated_at + interval '10 min'", delayed))
	require.Equal(t, 1, r.Once("x", nil, harness.Succeed))
}

// Guarantee 5: the renewals of a live worker do not undo a Reclaim.
func TestReclaimOfALiveWorkerIsFinal(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", nil)
	s := harness.NewStepper(t, r.Pool, nil, "x")
	holds, err := s.Claim("x", 1, false, false)
	require.NoError(t, err)
	s.Begin(holds[0])
	n, err := r.Q.Reclaim(t.Context(), r.Job(id).LockedBy)
	require.NoError(t, err)
	require.Equal(t, 1, n)
	require.NoError(t, s.Renew())
	require.NoError(t, s.Reap())
	require.Equal(t, rebase.StatusPending, r.Job(id).Status)
	require.NoError(t, s.Renew())
	require.EqualValues(t, 1, s.LostLeases())
}

// Guarantee 5: rebase.reclaim can neither see a Restart at the same time, nor change a locked job.
func TestTheReaperEndsTheWaitOfRestartedJobsThatReclaimHasMissed(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	meanwhile, delayed, locked, other := heldBy(r, "gone"), heldBy(r, "gone"), heldBy(r, "gone"), heldBy(r, "silent")
	require.NoError(t, r.Q.Restart(t.Context(), locked, 0))
	require.NoError(t, r.Q.Restart(t.Context(), other, 0))
	release := r.Hold(locked)
	tx := r.Begin(pgx.TxOptions{})
	_, err := tx.Exec(t.Context(), `select rebase.reclaim('gone', now() - interval '1 s', 0)`)
	require.NoError(t, err)
	require.NoError(t, r.Q.Restart(t.Context(), meanwhile, 0))
	require.NoError(t, r.Q.Restart(t.Context(), delayed, 10*time.Minute))
	require.NoError(t, tx.Commit(t.Context()))

	soon := func() []int64 {
		return harness.List[int64](r, `select id from rebase.jobs where run_at <= now() + interval '1 s' order by id`)
	}
	r.Reap()
	require.Equal(t, []int64{meanwhile}, soon())
	require.Equal(t, 1, r.Count("id = $1 and run_at = updated_at + interval '10 min'", delayed))
	release()
	r.Reap()
	require.Equal(t, []int64{meanwhile, locked}, soon())
	require.Equal(t, []string{"silent"}, harness.List[string](r, `select worker from rebase.claims`))
}

// Guarantee 5: a job loses its place only if it had started at its second death.
func TestJobsThatComeBackKeepTheirPlace(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	heldBy(r, "gone")
	ahead, twice := heldBy(r, "gone"), heldBy(r, "gone")
	r.Exec(`update rebase.jobs set history = '[{"outcome": "crashed"}]', started_at = case when id = $2 then now() end where id in ($1, $2)`, ahead, twice)
	r.Expire()
	r.Reap()
	require.Equal(t, 2, r.Count("status = 'pending' and run_at = created_at"))
	require.Equal(t, 1, r.Count("id = $1 and run_at = updated_at + interval '1 s'", twice))
}

// Guarantee 5: many workers that start together after an outage have witnessed no more than one of them.
func TestWitnessedTimesCountOnceAndOnlyAfterTheLease(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := heldBy(r, "silent")
	r.Expire()
	witness := `insert into rebase.workers (id, host, tasks, concurrency, lease, seen_at, uptime)
		select gen_random_uuid(), '', '{}', 1, '5 min', now() + $1::int * interval '1 s', $2::int * interval '1 s'
		from generate_series(1, 10)`
	r.Exec(witness, 0, 3600)
	r.Exec(witness, 100, 10)
	r.Handle("x", nil, harness.Succeed)
	r.Until(func() bool {
		return harness.Ask[bool](r, `select exists (select from rebase.workers where tasks = '{x}' and uptime > '0.5 s')`)
	}, "the new worker has checked several times")
	require.Equal(t, 1, r.Count("status = 'running' and runs = 1"))
	r.Exec(witness, 200, 31)
	r.Ends(id, rebase.StatusSucceeded)
}
