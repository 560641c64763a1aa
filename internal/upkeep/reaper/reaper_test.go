package reaper_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// The jobs of workers that died come back, and only those. A worker that died is
// one behind a proxy that was cut off for good.

// The jobs of a dead worker come back with a reason, and run.
func TestTheJobsOfADeadWorkerComeBack(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", nil)
	r.Crash("x", nil, harness.Always)
	r.Reap()
	j := r.Job(id)
	require.Equal(t, rebase.StatusPending, j.Status)
	require.Zero(t, j.Attempts, "the first death costs no attempt")
	require.Equal(t, j.CreatedAt, j.RunAt, "it keeps its place")
	require.Contains(t, j.LastError, "stopped renewing its lease")
	require.Regexp(t, "^the job lost its worker 1 time in a row", j.LastError, "lists and findings cut a long error")
	require.Equal(t, "crashed", j.History[0].Outcome)
	r.Exec("update rebase.jobs set run_at = now()")
	require.Equal(t, 1, r.Once("x", nil, harness.Succeed))
	require.Equal(t, rebase.StatusSucceeded, r.Job(id).Status)
	require.Zero(t, harness.Ask[int](r, "select count(*)::int from rebase.claims"))
}

// A crash on the last attempt → failed with a reason, one Error line, its key free.
func TestACrashOnTheLastAttemptIsADeadLetterWithAReason(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 1, IdempotencyKey: "k"})
	r.Crash("x", nil, harness.Always)
	r.Reap()
	j := r.Job(id)
	require.Equal(t, rebase.StatusFailed, j.Status)
	require.Contains(t, j.LastError, "the process was killed, crashed or cut off")
	require.Len(t, r.Log.Matching("ERROR", "its worker died during its last attempt"), 1)
	r.Enqueue("x", &rebase.EnqueueOptions{IdempotencyKey: "k"})
}

// A job that kills its process each time, among many fast ones that were claimed ahead: only it
// fails, with a reason that explains this; the others use one attempt.
//
// A rare limit of guarantee 4: a job in its last attempt can become a dead letter without running, if the process dies
// between the claim and the handler.
func TestOnlyTheJobThatKillsItsProcessFails(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ids := r.EnqueueMany("x", 300, nil)
	poison := ids[150]
	r.Exec("update rebase.jobs set run_at = run_at - interval '1 hour' where id = $1 or id < 100", poison)
	isPoison := func(job *rebase.Job) bool { return job.ID == poison }
	// The first death is free. The second one may be: the job was claimed ahead, and may not have started. From then on
	// it is claimed alone, and each death uses an attempt.
	for n := 0; r.Job(poison).Status == rebase.StatusPending; n++ {
		require.Less(t, n, 5)
		r.Exec("update rebase.jobs set run_at = now() - case when id = $1 then interval '2 hours' else '0' end where crashes <> 0 and status = 'pending'", poison)
		r.Crash("x", nil, isPoison)
		r.Reap()
	}
	j := r.Job(poison)
	require.Equal(t, rebase.StatusFailed, j.Status)
	require.Contains(t, j.LastError, " times in a row")
	r.Exec("update rebase.jobs set run_at = now() where crashes <> 0 and status = 'pending'")
	r.Handle("x", nil, harness.Succeed)
	r.Until(func() bool { return r.Count("status = 'succeeded'") == 299 }, "all others succeed")
	require.Equal(t, 299, r.Count("status = 'succeeded' and attempts <= 2"))
}

// A job that was once reaped is never claimed ahead again: alone, into a free slot.
func TestAReapedJobIsClaimedAlone(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	bad := r.Enqueue("x", nil)
	r.Crash("x", nil, harness.Always)
	r.Reap()
	r.Exec("update rebase.jobs set run_at = now(), crashes = 2") // as after the second death
	r.EnqueueMany("x", 1000, nil)
	var ahead atomic.Int32
	r.Handle("x", nil, func(_ context.Context, job *rebase.Job) error {
		if job.ID == bad {
			ahead.Store(int32(1 + r.Count("status = 'running' and started_at is null")))
		}
		return nil
	})
	r.Until(func() bool { return r.Count("status = 'succeeded'") == 1001 }, "all are done")
	require.EqualValues(t, 1, ahead.Load(), "nothing claimed ahead alongside it")
}

// The reaper stalls between its query and its write; meanwhile the job finishes, is renewed, or
// is claimed again: the row is untouched.
func TestAReaperThatStallsTouchesNoLiveLease(t *testing.T) {
	t.Parallel()
	for name, meanwhile := range map[string]string{
		"finished": `update rebase.jobs set status = 'succeeded', fence = -fence, finished_at = now(), locked_until = null`,
		"renewed":  `update rebase.jobs set locked_until = now() + interval '1 minute'`,
		"kept":     `update rebase.claims set locked_until = now() + interval '1 minute'`, // its row refuses renewals
		"again":    `update rebase.jobs set fence = 77, locked_until = now() - interval '1 second'`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			r.Enqueue("x", nil)
			r.Crash("x", nil, harness.Always)
			reaper := stepper.NewReaper(r.Worker(nil))
			defer reaper.Close()
			tokens, err := reaper.Look(t.Context(), time.Hour)
			require.NoError(t, err)
			require.Len(t, tokens, 1)
			r.Exec(meanwhile)
			before := harness.Ask[string](r, "select to_jsonb(j)::text from rebase.jobs j")
			require.NoError(t, reaper.Write(t.Context(), tokens))
			require.Equal(t, before, harness.Ask[string](r, "select to_jsonb(j)::text from rebase.jobs j"))
		})
	}
}

// A process that could not renew for long enough reaps no jobs.
func TestAReaperWithoutAnUnbrokenPeriodLeavesClaimsAlone(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("x", nil)
	r.Crash("x", nil, harness.Always)
	reaper := stepper.NewReaper(r.Worker(nil))
	defer reaper.Close()
	tokens, err := reaper.Look(t.Context(), 41*time.Second) // a renewal period of 30 s, and 11.5 s to reconnect
	require.NoError(t, err)
	require.Empty(t, tokens)
}

// A restarted process with the same name is not taken for its predecessor.
func TestAWorkerOfTheSameNameIsAnotherWorker(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", nil)
	begun, release := make(chan string, 2), make(chan struct{})
	h := func(_ context.Context, job *rebase.Job) error { begun <- job.LockedBy; <-release; return nil }
	named := rebase.WorkerOptions{Name: "host-1234"}
	r.Handle("x", &named, h)
	first := harness.Await(t, begun)
	second := harness.NewRigOn(t, r.Pool)
	second.Handle("x", &named, h)
	other := r.Enqueue("x", nil)
	r.Until(func() bool { return r.Count("status = 'running'") == 2 }, "both run")
	require.Equal(t, 1, r.Job(id).Runs)
	require.Equal(t, first, r.Job(id).LockedBy)
	r.Until(func() bool {
		return harness.Ask[int](r, "select count(distinct id)::int from rebase.workers where id like 'host-1234-%'") == 2
	}, "there are two")
	close(release)
	r.Ends(id, rebase.StatusSucceeded)
	r.Ends(other, rebase.StatusSucceeded)
}

// The database's clock went an hour back: a dead worker's lease doesn't hold an hour longer.
func TestALeaseFromBeforeTheClockWentBackEnds(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", nil)
	r.Crash("x", nil, harness.Always)
	r.Exec("update rebase.jobs set locked_until = now() + interval '1 hour'")
	r.Exec("update rebase.claims set locked_until = now() + interval '1 hour', lease = '1 s'")
	s := r.Sleeper(nil, "x")
	r.Until(func() bool {
		s.ReapNow()
		return r.Count("status = 'running' and runs = 1") == 0
	}, "the job is taken back")
	require.Equal(t, 2, r.Ends(id, rebase.StatusSucceeded).Runs)
}

// A Retry commits while a purge and a reaper come by: the row lives.
func TestARetryThatIsUnderWayIsNotPurged(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", nil)
	r.Once("x", nil, harness.Succeed)
	r.Exec("update rebase.jobs set finished_at = now() - interval '1 year'")
	tx, err := r.Pool.Begin(t.Context())
	require.NoError(t, err)
	_, err = tx.Exec(t.Context(), "update rebase.jobs set status = 'pending', fence = 0, finished_at = null, run_at = now() + interval '1 hour' where id = $1", id)
	require.NoError(t, err)
	mark := r.Enqueue("x", nil)
	r.Once("x", nil, harness.Succeed)
	r.Exec("update rebase.jobs set finished_at = now() - interval '1 year' where id = $1", mark)
	r.Handle("x", nil, harness.Succeed)
	r.Until(func() bool { return r.Count("id = $1", mark) == 0 }, "the purge has come by")
	require.NoError(t, tx.Commit(t.Context()))
	require.Equal(t, rebase.StatusPending, r.Job(id).Status)
}

// A task that no live worker serves is warned of, once per change.
func TestATaskThatNobodyServesIsWarnedOfOnce(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("misspelt", nil)
	r.Exec("update rebase.jobs set run_at = now() - interval '1 minute'")
	look := stepper.NewReaper(r.Worker(nil))
	defer look.Close()
	for range 3 {
		require.NoError(t, look.Unserved(t.Context()))
	}
	require.Len(t, r.Log.Matching("WARN", "no live worker serves", "task=misspelt"), 1)
	require.Zero(t, r.Job(id).Attempts)
	r.Handle("misspelt", &rebase.WorkerOptions{ShutdownTimeout: 30 * time.Millisecond}, func(ctx context.Context, _ *rebase.Job) error { <-ctx.Done(); return nil })
	r.Until(func() bool { return harness.Ask[int](r, "select count(*)::int from rebase.workers") == 1 }, "it is served")
	require.NoError(t, look.Unserved(t.Context()))
	require.Len(t, r.Log.Matching("INFO", "served again"), 1)
}

func TestAScheduleWithoutAHandlerIsReportedBeforeItsFirstSlot(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	for _, id := range []string{"stored", "paused"} {
		require.NoError(t, r.Q.SetSchedule(t.Context(), rebase.Schedule{ID: id, Task: id + "-task", Cron: harness.DistantCron()}))
	}
	require.NoError(t, r.Q.PauseSchedule(t.Context(), "paused"))
	r.Handle("elsewhere", nil, harness.Succeed)
	r.Until(func() bool { return len(r.Stats().Workers) == 1 }, "another worker serves a task")

	w := r.Worker(nil)
	w.Register("here", harness.Succeed, nil)
	for _, task := range []string{"here", "elsewhere", "misspelt"} {
		w.Schedule(rebase.Schedule{ID: "nightly-" + task, Task: task, Cron: harness.DistantCron()})
	}
	r.Start(w)
	const warning = "a schedule will enqueue jobs, and no live worker serves their task"
	r.Logged(1, "WARN", warning, "task=misspelt", "schedule=nightly-misspelt")
	r.Logged(2, "WARN", warning, "task=stored-task") // by each worker
	require.Len(t, r.Log.Matching(warning), 3)
	require.Zero(t, r.Jobs())
}

// Taking back the jobs of many dead workers doesn't keep the reaper's own leases from being
// renewed, and none is forgotten, even after those whose rows are locked.
func TestTheReaperTakesTurns(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	const claims, each = 300, 2
	r.EnqueueMany("dead", claims*each, nil)
	r.Exec(`update rebase.jobs j set status = 'running', attempts = 1, runs = 1, fence = 1000000 + (id - 1) / $1, locked_by = 'gone',
		locked_until = now() - interval '1 min', started_at = now() - interval '2 min'`, each)
	r.Exec(`insert into rebase.claims (token, locked_until, lease, worker, ids)
		select fence, now() - interval '1 min', interval '3 s', 'gone', array_agg(id) from rebase.jobs group by fence`)
	release := r.Hold(1)
	r.Exec(`create function slow() returns trigger language plpgsql as $$ begin perform pg_catalog.pg_sleep(0.3); return null; end $$`)
	r.Exec(`create trigger slow after update on rebase.jobs for each statement execute function slow()`)
	s := harness.NewStepper(t, r.Pool, nil, "x")
	turns := 0
	for more := true; more; turns++ {
		var err error
		more, err = s.ReapTurn()
		require.NoError(t, err)
		require.NoError(t, s.Renew(), "between the turns")
	}
	require.Greater(t, turns, 1, "it took turns")
	require.Equal(t, 1, r.Count("status = 'running'"))
	release()
	require.NoError(t, s.Reap())
	require.Zero(t, r.Count("status = 'running'"))
}

// deadClaims makes n claims of one job each whose worker died; the update of one of these jobs takes
// longer than the reaper's turn and is refused.
func deadClaims(r *harness.Rig, task string, n int) {
	ids := r.EnqueueMany(task, n, nil)
	r.Exec(`update rebase.jobs j set status = 'running', attempts = 1, runs = 1, fence = 1000000 + id, locked_by = 'gone',
		locked_until = now() - interval '1 min', started_at = now() - interval '2 min'`)
	r.Exec(`insert into rebase.claims (token, locked_until, lease, worker, ids)
		select fence, now() - interval '1 min', interval '3 s', 'gone', array_agg(id) from rebase.jobs group by fence`)
	r.Exec(fmt.Sprintf(`create function poison() returns trigger language plpgsql as $$ begin
		if new.id = %d and new.status = 'pending' and old.status = 'running' then perform pg_catalog.pg_sleep(0.3); raise exception 'no'; end if; return new; end $$`, ids[n/2]))
	r.Exec(`create trigger poison before update on rebase.jobs for each row execute function poison()`)
}

// A refusal that takes longer than a turn holds up no other claim's jobs.
func TestASlowRefusalStopsNoReaper(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	deadClaims(r, "dead", 5)
	s := harness.NewStepper(t, r.Pool, nil, "x")
	require.NoError(t, s.Reap())
	require.Equal(t, 1, r.Count("status = 'running'"))
}

// A slow refusal does not keep RunOnce from its end either.
func TestASlowRefusalKeepsNoRunOnceFromItsEnd(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	deadClaims(r, "x", 5)
	r.Once("x", &harness.SteadyLease, harness.Succeed)
	require.Equal(t, 1, r.Count("status = 'running'"))
	require.NotEmpty(t, r.Log.Matching("taking back a job failed"))
}
