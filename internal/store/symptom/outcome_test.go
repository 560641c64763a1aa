package symptom_test

// The symptoms of jobs that have run.

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/store/symptom"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestDeadLettersAreAShortfallOnlyIfTheyAreManyAmongTheSuccesses(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	r.run(20, nil, harness.Succeed)
	r.run(4, nil, dies)
	s := r.symptoms()
	require.Equal(t, 4, s.Failed)
	require.Equal(t, 20, s.Succeeded)
	require.Empty(t, s.Shortfall)

	r.run(6, nil, dies)
	require.Equal(t, symptom.Dead, r.symptoms().Shortfall)
}

func TestRepeatedFailuresAreAShortfallUntilJobsSucceedAgain(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	r.run(8, &rebase.EnqueueOptions{MaxAttempts: 12}, fails)
	s := r.symptoms()
	require.Equal(t, 8, s.Failing)
	require.Empty(t, s.Shortfall, "one failure is ordinary")

	for range 2 {
		r.Later("11 min")
		r.work(fails)
	}
	s = r.symptoms()
	require.Equal(t, symptom.Failing, s.Shortfall)
	r.lasts(22, s.FailingFor)
	r.lasts(22, s.Stuck)

	r.Exec(`update rebase.jobs set run_at = now() + interval '1 hour'`)
	r.Later("20 min")
	r.run(1, nil, harness.Succeed)
	s = r.symptoms()
	require.Equal(t, 8, s.Failing)
	require.Empty(t, s.Shortfall, "the jobs only wait for their backoff")
}

func TestAStoredStepEndsASeriesOfFailures(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	r.EnqueueMany(task, 8, &rebase.EnqueueOptions{MaxAttempts: 12})
	for range 3 {
		r.Later("11 min")
		r.work(func(ctx context.Context, job *rebase.Job) error {
			_, err := rebase.Step(ctx, job, strconv.Itoa(job.Runs), func(context.Context) (int, error) { return 1, nil })
			if err != nil {
				return err
			}
			return harness.ErrBoom
		})
	}
	s := r.symptoms()
	require.Equal(t, 8, s.Failing)
	require.Empty(t, s.Shortfall)
	require.Zero(t, s.Stuck)
}

func TestASampleRepresentsAllFailingJobs(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	r.run(150, nil, fails) // the sample has 100 jobs of a task
	require.Equal(t, 150, r.symptoms().Failing)
}

func TestOnlySeveralInterruptionsWithoutProgressCountAsFailures(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	id := r.Enqueue(task, nil)
	interrupt := func() {
		started := make(chan struct{}, 1)
		w := r.Worker(&rebase.WorkerOptions{Timeout: -1, ShutdownTimeout: time.Hour})
		w.Register(task, func(ctx context.Context, job *rebase.Job) error {
			started <- struct{}{}
			return harness.UntilDone(ctx, job)
		}, nil)
		running := r.Start(w)
		harness.Await(t, started)
		require.NoError(t, r.StopNow(w, running))
		r.Later("10 min")
	}
	for range symptom.SeveralInterruptions - 1 {
		interrupt()
	}
	require.Zero(t, r.symptoms().Failing)

	interrupt()
	s := r.symptoms()
	require.Equal(t, 1, s.Failing)
	require.Equal(t, id, s.StuckJob)
}

func TestARunningJobWithoutProgressHangs(t *testing.T) {
	r := newRig(t)
	id := r.Enqueue(task, nil)
	r.Handle(task, &rebase.WorkerOptions{Timeout: -1, ShutdownTimeout: time.Millisecond}, harness.UntilDone)
	r.Until(func() bool { return r.Count(`status = 'running' and started_at is not null`) == 1 }, "the start is recorded")
	require.Zero(t, r.symptoms().Hanging)

	r.AgeJobs("40 min")
	s := r.symptoms()
	require.Equal(t, 1, s.Hanging)
	require.Equal(t, id, s.StuckJob)
	r.lasts(40, s.Stuck)
}

func TestAJobThatWasSentAnotherSignalThanItAwaitsIsStuck(t *testing.T) {
	r := newRig(t)
	ids := r.EnqueueMany(task, 2, nil)
	require.NoError(t, rebase.Signal[bool]("approve").Send(t.Context(), r.Q, ids[1], true))
	r.work(awaits)
	r.Later("40 min")
	s := r.symptoms()
	require.Equal(t, 1, s.Unreceived)
	require.Equal(t, ids[1], s.StuckJob)
}

func TestJobsThatNeedFarLongerThanUsualLingerUnlessTheySleep(t *testing.T) {
	pgtest.InCheck(t)
	snoozes := func(context.Context, *rebase.Job) error { return rebase.Snooze(5 * time.Minute) }
	for name, c := range map[string]struct {
		handler   rebase.Handler
		lingering int
		shortfall string
	}{
		"sleep":  {sleeps, 0, ""},
		"signal": {awaits, 10, ""},
		"snooze": {snoozes, 10, symptom.Unfinished},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.run(5, nil, harness.Succeed)
			r.Later("40 min")
			r.run(10, nil, c.handler)
			r.Later("80 min")
			r.work(c.handler)
			s := r.symptoms()
			require.Positive(t, s.Usual)
			require.Equal(t, c.lingering, s.Lingering)
			require.Equal(t, c.shortfall, s.Shortfall)
		})
	}
}

func TestParentsLingerOnlyIfADescendantAwaitsASignal(t *testing.T) {
	pgtest.InLong(t)
	for name, c := range map[string]struct {
		parent, child, grandchild rebase.Handler
		lingering                 int
	}{
		"the child sleeps":               {harness.Calls("child"), sleeps, nil, 0},
		"the child of a Select sleeps":   {selects("child"), sleeps, nil, 0},
		"the grandchild sleeps":          {harness.Calls("child"), harness.Calls("grandchild"), sleeps, 0},
		"the child awaits a signal":      {harness.Calls("child"), awaits, nil, 10},
		"the grandchild awaits a signal": {harness.Calls("child"), harness.Calls("grandchild"), awaits, 10},
		"a Select has only a signal":     {selects(), nil, nil, 10},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.run(5, nil, harness.Succeed)
			r.Later("40 min")
			r.run(10, nil, c.parent)
			if c.child != nil {
				r.once("child", c.child)
			}
			if c.grandchild != nil {
				r.once("grandchild", c.grandchild)
			}
			r.Later("80 min")
			s := r.symptoms()
			require.Positive(t, s.Usual)
			require.Equal(t, c.lingering, s.Lingering)
			require.Equal(t, c.lingering > 0, s.Stuck > 0)
		})
	}
}

func TestCancellationsByHandlersAreASymptomAndACleanUpIsNot(t *testing.T) {
	r := newRig(t)
	r.EnqueueMany(task, 30, nil)
	_, err := r.Q.CancelAll(t.Context(), rebase.Filter{Task: task}, "sent twice")
	require.NoError(t, err)
	r.EnqueueMany(task, symptom.ManyJobs, nil)
	require.Zero(t, r.symptoms().Cancelled)

	r.work(func(context.Context, *rebase.Job) error { return rebase.ErrCancelled })
	require.Equal(t, symptom.ManyJobs, r.symptoms().Cancelled)
}

func TestLanesAreCountedUnlessJobsWithoutALaneSuffer(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	r.run(3, &rebase.EnqueueOptions{Lane: "broken"}, dies)
	for _, lane := range []string{"a", "b"} {
		r.run(1, &rebase.EnqueueOptions{Lane: lane}, harness.Succeed)
	}
	s := r.symptoms()
	require.Equal(t, 1, s.TroubledLanes)
	require.Equal(t, 2, s.WorkingLanes)

	r.run(3, nil, dies)
	s = r.symptoms()
	require.Zero(t, s.TroubledLanes)
	require.Zero(t, s.WorkingLanes)
}

func TestAJobWithinTheTimeoutOfItsWorkerDoesNotHang(t *testing.T) {
	r := newRig(t)
	r.Claimed(r.Enqueue(task, nil))
	r.IdleWorker(task)
	r.AgeJobs("40 min")
	for timeout, hanging := range map[string]int{`'0'`: 1, `'10 min'`: 1, `'1 hour'`: 0} {
		r.Exec(`update rebase.workers set timeout = ` + timeout)
		require.Equal(t, hanging, r.symptoms().Hanging, timeout)
	}
}

// The job that has failed last is the first to leave the sample if its retry succeeds.
func TestATaskThatHasRecoveredDoesNotSeemToFailAgainWhenARetrySucceeds(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	ids := r.run(30, nil, fails)
	r.run(100, nil, harness.Succeed)
	r.Exec(`update rebase.jobs set updated_at = now() - interval '5 min' where id = $1`, ids[0])
	recovered := r.symptoms().RecoveredFor > 0
	r.Exec(`delete from rebase.jobs where id = any($1)`, ids[1:])
	require.Equal(t, recovered, r.symptoms().RecoveredFor > 0)
}

func TestAfterTenMinutesOneSuccessShowsARecoveryAndCancellationsDoNot(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	r.run(3, &rebase.EnqueueOptions{MaxAttempts: 1}, fails)
	r.Later("12 min")
	for _, id := range r.EnqueueMany(task, 6, nil) {
		require.NoError(t, r.Q.Cancel(t.Context(), id, ""))
	}
	require.Zero(t, r.symptoms().RecoveredFor)
	r.run(1, nil, harness.Succeed)
	r.lasts(12, r.symptoms().RecoveredFor)
}

func TestTheFailingJobIsTheOneThatBeganToFailFirst(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	r.Enqueue(task, &rebase.EnqueueOptions{Delay: 4 * time.Minute})
	first := r.run(1, nil, fails)[0]
	r.Later("5 min")
	r.run(1, nil, fails)
	s := r.symptoms()
	require.Len(t, s.FailingJobs, 3)
	require.Equal(t, first, s.FailingJob)
}
