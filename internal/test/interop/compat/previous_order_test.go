package compat

// Sequence and After keep their order if the previous release runs or changes the jobs that today's code has enqueued.

import (
	"context"
	"fmt"
	"testing"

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

func requireOrder(r *harness.Rig) {
	r.Until(func() bool { return r.Count(`status <> 'succeeded'`) == 0 }, "all jobs have succeeded")
	require.Empty(r.T, harness.List[int64](r, `select id from claimed where obstacles > 0`), "jobs that were claimed early")
	require.Equal(r.T, r.Jobs(), harness.Ask[int](r, `select count(distinct id) from claimed`))
}

func TestWorkersOfTwoReleasesKeepSequencesAndDependencies(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r, old := harness.NewRig(t), build(t, previous, "worker")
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

func TestTheOperationsOfThePreviousReleaseKeepTheOrder(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	recordClaims(r)
	for _, sequence := range []bool{true, false} {
		ids := chain(r, fmt.Sprint(sequence), sequence, "job", "job", "job", "job")
		require.NoError(t, r.Q.Cancel(t.Context(), ids[2], ""))
	}
	require.Equal(t, 2, r.Once("job", nil, func(context.Context, *rebase.Job) error { return rebase.Permanent(harness.ErrBoom) }))
	require.Equal(t, 3, r.Count(`status = 'cancelled'`), "the last job of the chain with After follows its dependency")

	run(t, build(t, previous, "operate"), r.Pool)
	require.Equal(t, 8, r.Count(`status = 'pending'`))
	require.Equal(t, 1, r.Count(`run_at <= now()`), "only the first job of the chain with After has no condition")
	start(t, build(t, previous, "worker"), r.Pool, "job")
	requireOrder(r)
}
