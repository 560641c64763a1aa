package compat

import (
	"context"
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// watchClaimsSQL makes each claim wait for the advisory lock 1 before its commit, and then record how many jobs of its
// lane are running. The sequence counts the statements that update jobs, also those that find none.
const watchClaimsSQL = `
create table starts (lane text, running int, by_skim boolean);
create function start() returns trigger language plpgsql set lock_timeout = 0 as $$ begin
	perform pg_advisory_xact_lock(1);
	insert into public.starts
	select new.lane, count(*), coalesce(current_setting('rebase.counted_tasks', true), '') <> ''
	from rebase.jobs where lane = new.lane and status = 'running';
	return null;
end $$;
create constraint trigger start after update on rebase.jobs initially deferred
	for each row when (old.status = 'pending' and new.status = 'running') execute function start();
create sequence tries;
create function try() returns trigger language plpgsql as $$ begin perform nextval('public.tries'); return null; end $$;
create trigger try after update on rebase.jobs for each statement execute function try()`

// A skim has claimed the only job of a lane, and its commit is slow. A second job arrives meanwhile, and a counted
// claim finds no running job. Only the task's lock keeps that claim from starting it.
func TestWorkersOfTwoReleasesNeverExceedTheSlotsOfALane(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	t.Run("direct", func(t *testing.T) {
		t.Parallel()
		r := harness.NewRig(t)
		shareLanes(t, r, pgtest.URL(t, r.Pool))
	})
	t.Run("PgBouncer", func(t *testing.T) {
		t.Parallel()
		r := harness.NewRig(t)
		pooler := pgtest.Pooler(t, r.Pool)
		_, err := pooler.Command(t.Context(), "set default_pool_size = 20")
		require.NoError(t, err)
		shareLanes(t, r, pooler.URL+"&default_query_exec_mode=cache_describe")
	})
}

// shareLanes runs a worker of the previous release and one of today, which both connect to the url.
func shareLanes(t *testing.T, r *harness.Rig, url string) {
	r.Exec(watchClaimsSQL)
	direct := pgtest.URL(t, r.Pool)
	start(t, build(t, previous, "worker"), r.Pool, "t", "LANE_SLOTS=1", "LEASE=default", "DATABASE_URL="+url, "DATABASE_DIRECT_URL="+direct)

	pool, err := pgxpool.New(t.Context(), url)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	w := harness.NewRigOn(t, pool).Worker(&rebase.WorkerOptions{ListenURL: direct})
	w.Register("t", func(ctx context.Context, _ *rebase.Job) error {
		// The claims that waited with this one record their lanes first.
		_, err := r.Pool.Exec(ctx, `select pg_advisory_xact_lock(1)`)
		return err
	}, &rebase.TaskOptions{LaneConcurrency: 1})
	w.Register("another", harness.Succeed, nil) // so it takes no shifts with the other worker
	r.Start(w)
	r.Until(func() bool { return harness.Ask[int](r, `select count(*) from rebase.workers`) == 2 }, "both workers run")

	const skims, mostRounds = 3, 100
	for round := 0; harness.Ask[int](r, `select count(*) from starts where by_skim and running = 1`) < skims; round++ {
		require.Less(t, round, mostRounds, "skims do not claim from a lane that is below its limit")
		r.WaitForSleep(w)
		raceInLane(r, strconv.Itoa(round))
		require.Equal(t, 1, harness.Ask[int](r, `select max(running) from starts`))
	}
}

// raceInLane enqueues a second job while the claim of the first waits for its commit.
func raceInLane(r *harness.Rig, lane string) {
	ctx := r.T.Context()
	enqueue := func() int64 { return harness.One(r.T)(r.Q.Enqueue(ctx, "t", 100, &rebase.EnqueueOptions{Lane: lane})) }
	tries := func() int { return harness.Ask[int](r, `select last_value from tries`) }
	claimsWait := func() int {
		return harness.Ask[int](r, `select count(*) from pg_locks l join pg_database d on d.oid = l.database
			where d.datname = current_database() and l.locktype = 'advisory' and (l.classid, l.objid) = (0, 1) and not l.granted`)
	}

	gate := r.Begin(pgx.TxOptions{})
	_, err := gate.Exec(ctx, `select pg_advisory_xact_lock(1)`)
	require.NoError(r.T, err)
	first := enqueue()
	r.Until(func() bool { return claimsWait() > 0 }, "a worker has claimed the first job")
	second := enqueue()
	before := tries()
	r.Until(func() bool { return claimsWait() > 1 || tries() >= before+3 }, "the other worker has tried the second job")
	require.NoError(r.T, gate.Commit(ctx))
	r.Ends(first, rebase.StatusSucceeded)
	r.Ends(second, rebase.StatusSucceeded)
}

func TestAWorkerOfThePreviousReleaseObeysAPauseAfterTheLimitsOfItsLaneHaveChanged(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	require.NoError(t, r.Q.PauseLane(t.Context(), "t", "acme"))
	for _, slots := range []int{2, 0} {
		require.NoError(t, r.Q.SetLimits(t.Context(), rebase.Limits{Task: "t", Lane: "acme", Slots: slots}))
	}
	paused := r.Enqueue("t", &rebase.EnqueueOptions{Lane: "acme"})
	later := r.Enqueue("t", &rebase.EnqueueOptions{Lane: "other"})
	start(t, build(t, previous, "worker"), r.Pool, "t", "LEASE=default")
	r.Ends(later, rebase.StatusSucceeded)
	require.Equal(t, 1, r.Count(`id = $1 and status = 'pending' and runs = 0`, paused))
	require.NoError(t, r.Q.ResumeLane(t.Context(), "t", "acme"))
	r.Ends(paused, rebase.StatusSucceeded)
}
