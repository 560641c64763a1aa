package claimer_test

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
)

// A database can reject the claim of a single job, for example because of a constraint that the
// application has added to rebase.jobs. Such a job must not stop the others.

// rejections are the ways in which a database rejects the claim of job 7.
var rejections = map[string]string{
	"constraint": `update rebase.jobs set meta = case when id <> 7 then '{}'::jsonb end;
		alter table rebase.jobs add constraint poison check (meta is not null) not valid`,
	"trigger": harness.PoisonFunction + `
		create trigger poison before update on rebase.jobs for each row when (old.id = 7) execute function poison('P0001')`,
	"trigger with the code of an outage": harness.PoisonFunction + `
		create trigger poison before update on rebase.jobs for each row when (old.id = 7) execute function poison('08006')`,
	"deferred constraint": harness.PoisonFunction + `
		create constraint trigger poison after update on rebase.jobs deferrable initially deferred for each row when (old.id = 7) execute function poison('23000')`,
	"unique index over running jobs": `insert into rebase.jobs (id, task, status, attempts, fence, locked_by, locked_until, run_at)
		values (1000000, 'other', 'running', 1, 1, 'w', now() + interval '1 hour', now());
		insert into rebase.claims (token, locked_until, lease, worker, ids) values (1, now() + interval '1 hour', '1 hour', 'w', '{1000000}');
		create unique index poison on rebase.jobs ((true)) where status = 'running' and id in (7, 1000000)`,
}

func TestAJobWhoseClaimTheDatabaseRejectsStopsNoOther(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, sql := range rejections {
		for _, lane := range []string{"", "acme"} {
			t.Run(fmt.Sprintf("%s, lane %q", name, lane), func(t *testing.T) {
				pgtest.InLongUnless(t, lane == "" || name == "trigger")
				t.Parallel()
				r := harness.NewRig(t)
				w := r.Worker(&rebase.WorkerOptions{Concurrency: 10})
				for _, task := range []string{"a", "b", "c"} {
					r.EnqueueMany(task, 50, &rebase.EnqueueOptions{Lane: lane})
					w.Register(task, harness.Succeed, &rebase.TaskOptions{LaneConcurrency: len(lane)})
				}
				r.Exec(sql)
				r.Start(w)
				r.Until(func() bool { return r.Count("status = 'succeeded'") == 149 }, "the other jobs do not run")
				r.Until(func() bool { return r.Explain(7).Reason == rebase.ReasonRejected }, "Explain does not name the job")
				require.Equal(t, rebase.StatusPending, r.Job(7).Status)
				require.Contains(t, r.Explain(7).String(), "poison")
				require.Len(t, r.Log.Matching("ERROR", "rejects the claim", "job_id=7 ", "poison"), 1, "it is logged once")
				require.Len(t, r.Log.Matching("ERROR"), 1)
				require.NoError(t, w.Ready(t.Context()))
				stats, err := r.Q.Stats(t.Context())
				require.NoError(t, err)
				require.Len(t, stats.SetAside, 1)
				require.EqualValues(t, 7, stats.SetAside[0].ID)

				r.Exec(`drop function if exists poison cascade; alter table rebase.jobs drop constraint if exists poison; drop index if exists rebase.poison`)
				r.Ends(7, rebase.StatusSucceeded)
				r.Until(func() bool { stats, err := r.Q.Stats(t.Context()); return err == nil && len(stats.SetAside) == 0 }, "Stats still names it")
			})
		}
	}
}

// The test is not parallel, because the search needs 500 claims and several seconds of CPU time.
func TestManyJobsWhoseClaimsTheDatabaseRejectsStopNoOther(t *testing.T) {
	pgtest.InLong(t)
	for name, where := range map[string]string{"at the head": "old.id <= 50", "everywhere": "old.id % 20 = 0"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			r.EnqueueMany("x", 1000, nil)
			r.Exec(harness.PoisonFunction + `create trigger poison before update on rebase.jobs for each row when (` + where + `) execute function poison('P0001')`)
			r.Handle("x", &rebase.WorkerOptions{Concurrency: 500}, harness.Succeed)
			r.Until(func() bool { return r.Count("status = 'succeeded'") == 950 }, "the other jobs do not run")
			require.LessOrEqual(t, len(r.Log.Matching("ERROR")), 51)
		})
	}
}

func TestTheSearchForARejectedJobEndsAlthoughEachClaimOutlastsItsTurn(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.EnqueueMany("a", 8, nil)
	r.Exec(rejections["trigger"] + `;
		create function slow() returns trigger language plpgsql as $$ begin perform pg_sleep(0.06); return null; end $$;
		create trigger slow before update on rebase.jobs execute function slow()`)
	r.Drowsy(&rebase.WorkerOptions{Concurrency: 20}, "a", "b")
	r.Until(func() bool { return r.Count("status = 'succeeded'") == 7 }, "the other jobs do not run")
}

// If the database rejects all jobs of a task, the reason is not a single job. The task rests, and others run.
func TestATaskWhoseClaimsTheDatabaseRejectsStopsNoOther(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.EnqueueMany("bad", 500, nil)
	good := r.EnqueueMany("good", 500, nil)
	r.Exec(harness.PoisonFunction + `create trigger poison before update on rebase.jobs for each row when (old.task = 'bad') execute function poison('42P01')`)
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 100})
	w.Register("bad", harness.Succeed, nil)
	w.Register("good", harness.Succeed, &rebase.TaskOptions{Concurrency: 50})
	r.Start(w)
	r.Until(func() bool { return r.Count("status = 'succeeded'") == len(good) }, "the other task does not run")
	r.Until(func() bool { return r.Explain(1).Reason == rebase.ReasonRejected }, "Explain does not name the reason")
	require.Len(t, r.Log.Matching("ERROR"), 1)
	require.Len(t, r.Log.Matching("ERROR", "rejects the claims of a task", "task=bad", "poison"), 1)
	require.ErrorContains(t, w.Ready(t.Context()), `the database rejects the claims of task "bad"`)
	r.Exec(`drop function poison cascade`)
	r.Until(func() bool { return r.Count("status = 'succeeded'") == 1000 }, "the task still rests")
	require.NoError(t, w.Ready(t.Context()))
}

// Guarantee 10. There are too few jobs to fill the list of those that are set aside.
func TestFortyRejectionsInARowSuspendTheTask(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.EnqueueMany("x", 40, nil)
	r.Exec(harness.PoisonFunction + `create trigger poison before update on rebase.jobs for each row execute function poison('P0001')`)
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 40})
	w.Register("x", harness.Succeed, nil)
	r.Start(w)
	r.Until(func() bool { return len(r.Log.Matching("ERROR")) > 0 }, "the search has ended")
	require.Contains(t, r.Log.Matching("ERROR")[0], "rejects the claims of a task")
	require.ErrorContains(t, w.Ready(t.Context()), `the database rejects the claims of task "x"`)
}

func TestNoJobIsSetAsideForAnErrorThatAnyClaimCanMeet(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("x", nil)
	r.Exec(harness.PoisonFunction)
	for _, code := range []string{"25006", "40P01", "53100", "55000", "57014"} {
		r.Exec(`create or replace trigger poison before update on rebase.jobs for each row execute function poison('` + code + `')`)
		w := r.Worker(nil)
		w.Register("x", harness.Succeed, nil)
		_, err := w.RunOnce(t.Context())
		require.ErrorContains(t, err, code)
		require.Empty(t, r.Log.Matching("rejects the claim"), code)
	}
}

// A unique index over running jobs rejects pairs. RunOnce runs both, one after the other.
func TestRunOnceRunsJobsThatMustNotRunTogether(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.EnqueueMany("x", 2, nil)
	r.Exec(`create unique index poison on rebase.jobs (task) where status = 'running'`)
	require.Equal(t, 2, r.Once("x", nil, harness.Succeed))
}

func TestRunOnceRunsTheOthersAndReturnsTheErrorOfARejectedClaim(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.EnqueueMany("x", 20, nil)
	r.Exec(rejections["trigger"])
	w := r.Worker(nil)
	w.Register("x", harness.Succeed, nil)
	n, err := w.RunOnce(t.Context())
	require.ErrorContains(t, err, "job 7")
	require.ErrorContains(t, err, "poison")
	require.Equal(t, 19, n)
}

func TestRunOnceReturnsARejectionEvenIfItsShutdownOutlastsTheNextTry(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.EnqueueMany("x", 7, nil)
	r.Exec(rejections["trigger"])
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 10, ShutdownTimeout: 6 * time.Second})
	w.Register("x", harness.UntilDone, nil)
	result := make(chan error, 1)
	go func() {
		_, err := w.RunOnce(ctx)
		result <- err
	}()
	r.Until(func() bool { return len(r.Log.Matching("job_id=7", "poison")) > 0 && r.Count(`status = 'running'`) > 0 }, "the claim is rejected")
	cancel()
	require.ErrorContains(t, harness.Await(t, result), "job 7")
}

// This test only proves that no job waits for the rejected one. BenchmarkRunWithARejectedJob measures the rate of the others.
func TestARejectedClaimDelaysNoJobThatIsEnqueuedLater(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.EnqueueMany("x", 7, nil)
	r.Exec(rejections["trigger"])
	var n atomic.Int64
	r.Handle("x", &rebase.WorkerOptions{PollInterval: harness.NoPolls}, func(context.Context, *rebase.Job) error { n.Add(1); return nil })
	r.Until(func() bool { return n.Load() == 6 }, "the other jobs do not run")
	for range 20 { // if each job waited for a try of the rejected one, the wait would double up to a minute
		before := n.Load()
		r.Enqueue("x", nil)
		r.Until(func() bool { return n.Load() > before }, "the new job does not run")
	}
}

// Each of these options changes the claim statement. The search for the rejected job must work with all of them.
func TestARejectedClaimStopsNoOtherJobWhateverTheOptionsOfItsTask(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	rate := rebase.Rate{Jobs: 50, Burst: 1}
	for name, c := range map[string]struct {
		opts rebase.TaskOptions
		sql  string
	}{
		"MaxAttempts":          {rebase.TaskOptions{MaxAttempts: 10}, ""},
		"rate":                 {rebase.TaskOptions{Rate: rate}, ""},
		"MaxAttempts and rate": {rebase.TaskOptions{MaxAttempts: 10, Rate: rate}, ""},
		"slots at run time":    {rebase.TaskOptions{}, `insert into rebase.limits (task, lane, slots) values ('x', '', 2);`},
		"isolated":             {rebase.TaskOptions{}, `update rebase.jobs set crashes = 2 where id = 7;`},
		"isolated, rate":       {rebase.TaskOptions{Rate: rate}, `update rebase.jobs set crashes = 2 where id = 7;`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			r.EnqueueMany("x", 12, nil)
			r.Exec(c.sql + rejections["trigger"])
			w := r.Worker(nil)
			w.Register("x", harness.Succeed, &c.opts)
			r.Start(w)
			r.Until(func() bool { return r.Count("status = 'succeeded'") == 11 }, "the other jobs do not run")
			r.Until(func() bool { return r.Explain(7).Reason == rebase.ReasonRejected }, "Explain does not name the job")
			require.Len(t, r.Log.Matching("ERROR", "rejects the claim", "job_id=7 "), 1)
			require.Len(t, r.Log.Matching("ERROR"), 1)
		})
	}
}

// The next tries of many rejected jobs are many rejections in a row. They do not show that the whole task is rejected.
func TestJobsThatAreRejectedAgainDoNotStopTheirTask(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	r := harness.NewRig(t)
	r.EnqueueMany("x", 50, nil)
	r.Exec(harness.PoisonFunction + `create sequence tries;
		create trigger poison before update on rebase.jobs for each row
		when (old.id % 2 = 0 and nextval('public.tries') > 0) execute function poison('P0001')`)
	r.Handle("x", &rebase.WorkerOptions{Concurrency: 50}, harness.Succeed)
	r.Until(func() bool { return len(r.Log.Matching("ERROR")) >= 25 }, "the jobs are not set aside")
	tries := func() int { return harness.Ask[int](r, `select last_value from tries`) }
	before := tries()
	r.Until(func() bool { return tries() >= before+40 }, "the jobs are not tried again")
	r.Ends(r.Enqueue("x", nil), rebase.StatusSucceeded)
	require.Empty(t, r.Log.Matching("ERROR", "rejects the claims of a task"))
}

// With one slot, each search has one job, and ordinary claims take the good jobs in between.
func TestRejectionsWithGoodClaimsInBetweenDoNotStopTheirTask(t *testing.T) { // not parallel, because it needs CPU time
	pgtest.InLong(t)
	r := harness.NewRig(t)
	r.EnqueueMany("x", 85, &rebase.EnqueueOptions{Lane: "a"})
	r.Exec(harness.PoisonFunction + `create trigger poison before update on rebase.jobs for each row when (old.id % 2 = 0) execute function poison('P0001')`)
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 1})
	w.Register("x", harness.Succeed, &rebase.TaskOptions{LaneConcurrency: 100}) // claims nothing ahead
	r.Start(w)
	for id := int64(1); id <= 85; id += 2 { // each job has its own deadline, because the searches are slow on a busy machine
		r.Ends(id, rebase.StatusSucceeded)
	}
	require.Empty(t, r.Log.Matching("ERROR", "rejects the claims of a task"))
}

// The search needs a free slot. Another task has enough jobs to take each slot that becomes free.
func TestARejectedJobIsFoundWhileAnotherTaskHasABacklog(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.EnqueueMany("x", 12, nil)
	r.EnqueueMany("busy", 100, nil)
	r.Exec(rejections["trigger"])
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 1})
	for _, task := range []string{"x", "busy"} {
		w.Register(task, func(context.Context, *rebase.Job) error {
			harness.Pause(5 * time.Millisecond) // the slot is still taken when the claimer plans again
			return nil
		}, &rebase.TaskOptions{LaneConcurrency: 100}) // claims nothing ahead
	}
	r.Start(w)
	r.Ends(12, rebase.StatusSucceeded)
	require.Less(t, r.Count("task = 'busy' and started_at < (select started_at from rebase.jobs where id = 12)"), 30, "the tasks take turns")
}
