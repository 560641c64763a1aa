package compat

// The second release does not know Sequence and After. It runs and ends such jobs, and a worker of today makes them due.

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

// recordClaims fills the table claimed with each claim, and the number of older jobs in its lane that had not succeeded.
func recordClaims(r *harness.Rig) {
	r.Exec(`
		create table claimed (id bigint, obstacles bigint);
		create function claimed() returns trigger language plpgsql as $$ begin
			insert into public.claimed
			select new.id, count(*) from rebase.jobs j where j.lane = new.lane and j.id < new.id and j.status <> 'succeeded';
			return null;
		end $$;
		create trigger claimed after update on rebase.jobs for each row when (new.status = 'running' and old.status <> 'running') execute function claimed()`)
}

// chain enqueues jobs that must run in the order of their ids. They share a lane.
func chain(r *harness.Rig, lane string, sequence bool, tasks ...string) (ids []int64) {
	for _, task := range tasks {
		o := &rebase.EnqueueOptions{Lane: lane, After: ids[max(len(ids)-1, 0):]}
		if sequence {
			o.Sequence, o.After = lane, nil
		}
		ids = append(ids, harness.One(r.T)(r.Q.Enqueue(r.T.Context(), task, 5, o)))
	}
	return ids
}

// runPasses replaces the fallback poll of a worker of today. An older worker that ends a job neither runs a pass nor asks for one.
func runPasses(r *harness.Rig) { r.Once("idle", nil, harness.Succeed) }

func requireOrder(r *harness.Rig) {
	r.Until(func() bool { runPasses(r); return r.Count(`status <> 'succeeded'`) == 0 }, "all jobs have succeeded")
	require.Empty(r.T, harness.List[int64](r, `select id from claimed where obstacles > 0`), "jobs that were claimed early")
	require.Equal(r.T, r.Jobs(), harness.Ask[int](r, `select count(distinct id) from claimed`))
}

func TestWorkersOfTwoReleasesKeepSequencesAndDependencies(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	eachSince(t, secondRelease, shareChains)
}

func shareChains(t *testing.T, release string) {
	r, old := harness.NewRig(t), build(t, release, "worker")
	recordClaims(r)
	for i := range 8 {
		chain(r, fmt.Sprint(i), i%2 == 0, "old", "both", "both", "today", "old", "old", "both")
	}
	start(t, old, r.Pool, "old")
	start(t, old, r.Pool, "both")
	r.Handle("both", nil, harness.Succeed)
	r.Handle("today", nil, harness.Succeed)
	requireOrder(r)
}

func TestOneWorkerOfTodayIsEnoughWhateverItsTask(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	start(t, build(t, secondRelease, "worker"), r.Pool, "old")
	chain(r, "sequence", true, "old", "old", "old")
	chain(r, "after", false, "old", "old", "old")
	r.Ends(harness.One(t)(r.Q.Enqueue(t.Context(), "old", 5, nil)), rebase.StatusSucceeded)
	require.Equal(t, 5, r.Count(`run_at > now()`), "the second release makes none of them due")
	// No wake-up names this worker's task, so if it slept, each job of a chain would wait for its fallback poll.
	r.Handle("other", &rebase.WorkerOptions{PollOnly: true, PollInterval: 50 * time.Millisecond}, harness.Succeed)
	until(t, r.Pool, "bool_and(status = 'succeeded')")
}

func TestTheOperationsOfAReleaseKeepTheOrder(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	eachSince(t, secondRelease, operateOnChains)
}

func operateOnChains(t *testing.T, release string) {
	r := harness.NewRig(t)
	recordClaims(r)
	for _, sequence := range []bool{true, false} {
		ids := chain(r, fmt.Sprint(sequence), sequence, "job", "job", "job", "job")
		require.NoError(t, r.Q.Cancel(t.Context(), ids[2], ""))
	}
	require.Equal(t, 2, r.Once("job", nil, func(context.Context, *rebase.Job) error { return rebase.Permanent(harness.ErrBoom) }))
	require.Equal(t, 3, r.Count(`status = 'cancelled'`), "the last job of the chain with After follows its dependency")

	run(t, build(t, release, "operate"), r.Pool)
	require.Equal(t, 8, r.Count(`status = 'pending'`))
	require.Equal(t, 1, r.Count(`run_at <= now()`), "only the first job of the chain with After has no condition")
	start(t, build(t, release, "worker"), r.Pool, "job")
	requireOrder(r)
}
