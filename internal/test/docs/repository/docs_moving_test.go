package repository_test

// These tests run the remedies of docs/guides/from-river-or-gue.md and docs/guides/from-asynq.md. Package bench tests
// the statements that move the jobs.

import (
	"cmp"
	"context"
	"errors"
	"math"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestAfterAFailureAPlainKeyIsFreeAndAKeyWithUniqueForNeedsARetry(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	for status, outcome := range map[rebase.Status]error{
		rebase.StatusFailed:    rebase.Permanent(errors.New("the provider is down")),
		rebase.StatusCancelled: rebase.ErrCancelled,
	} {
		task := "embed-" + string(status)
		plain := &rebase.EnqueueOptions{IdempotencyKey: "record-1"}
		kept := &rebase.EnqueueOptions{IdempotencyKey: "record-2", UniqueFor: 24 * time.Hour}
		plainID, keptID := r.Enqueue(task, plain), r.Enqueue(task, kept)
		r.Once(task, nil, func(context.Context, *rebase.Job) error { return outcome })
		require.Equal(t, status, r.Status(plainID))
		require.Equal(t, status, r.Status(keptID))

		require.False(t, r.Offer(task, plain).Duplicate, status)
		require.True(t, r.Offer(task, kept).Duplicate, status)

		require.NoError(t, r.Q.Retry(t.Context(), keptID))
		require.Equal(t, 2, r.Once(task, nil, harness.Succeed))
		require.Equal(t, rebase.StatusSucceeded, r.Status(keptID))
	}
}

// Runs minus Attempts is no such count, because a shutdown or an outage also ends a run without using an attempt.
func TestACheckpointCountsOnlyTheSnoozes(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("poll", nil)
	outage := errors.New("the database is down")
	opts := &rebase.WorkerOptions{IsInfrastructure: func(err error) bool { return errors.Is(err, outage) }}
	waitsForShutdown := make(chan struct{})
	var counts []int
	poll := func(ctx context.Context, job *rebase.Job) error {
		var snoozes int
		if err := job.Saved(&snoozes); err != nil {
			return err
		}
		counts = append(counts, snoozes)
		switch len(counts) {
		case 2:
			return errors.New("connection refused")
		case 3:
			return outage
		case 4:
			close(waitsForShutdown)
			return harness.UntilDone(ctx, job)
		}
		if snoozes == 2 {
			return nil
		}
		if err := job.Save(ctx, snoozes+1); err != nil {
			return err
		}
		return rebase.Snooze(0)
	}

	first := r.Worker(opts)
	first.Register("poll", poll, nil)
	running := r.Start(first)
	harness.Await(t, waitsForShutdown)
	require.NoError(t, r.StopNow(first, running))
	r.Handle("poll", opts, poll)

	job := r.Ends(id, rebase.StatusSucceeded)
	require.Equal(t, []int{0, 1, 1, 1, 1, 2}, counts)
	require.GreaterOrEqual(t, job.Runs-job.Attempts, 4) // Runs also counts a claim whose handler never starts
	require.Empty(t, job.Meta)
}

func TestWithoutRunOnStartOnlyAMissedSlotFiresAtAStart(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	cron := harness.DistantCron()
	start := func() {
		w := r.Worker(nil)
		w.Register("with", harness.Succeed, nil)
		w.Register("without", harness.Succeed, nil)
		w.Schedule(rebase.Schedule{ID: "with", Task: "with", Cron: cron, RunOnStart: true})
		w.Schedule(rebase.Schedule{ID: "without", Task: "without", Cron: cron})
		_, err := w.RunOnce(t.Context())
		require.NoError(t, err)
	}
	start()
	start()
	require.Equal(t, 2, r.Count(`task = 'with'`))
	require.Zero(t, r.Count(`task = 'without'`))

	r.Exec(`update rebase.schedules set next_slot = next_slot - interval '1 year', next_run_at = next_run_at - interval '1 year'
		where id = 'without'`)
	start()
	start()
	require.Equal(t, 1, r.Count(`task = 'without'`))
}

func TestAScheduleRepeatsItsPayloadAndEachJobHasItsOwnSlot(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	schedule := rebase.Schedule{ID: "bill", Task: "bill", Cron: "* * * * *", Payload: 7, CatchUp: rebase.CatchUpAll(2)}
	require.NoError(t, r.Q.SetSchedule(t.Context(), schedule))
	r.Due("bill", 1)
	var jobs []*rebase.Job
	r.Once("bill", &rebase.WorkerOptions{Concurrency: 1}, func(_ context.Context, job *rebase.Job) error {
		jobs = append(jobs, job)
		return nil
	})
	require.GreaterOrEqual(t, len(jobs), 2)
	require.Equal(t, jobs[0].Payload, jobs[1].Payload)
	require.Equal(t, time.Minute, jobs[1].Slot.Sub(jobs[0].Slot))
}

func TestTheLaneConcurrenciesOfSeveralTasksAddUp(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	tasks := []string{"import", "score", "export"}
	for _, task := range tasks {
		r.EnqueueMany(task, 2, &rebase.EnqueueOptions{Lane: "customer-7"})
	}
	started := make(chan string, 2*len(tasks))
	w := r.Worker(&rebase.WorkerOptions{Concurrency: cap(started)})
	for _, task := range tasks {
		w.Register(task, func(ctx context.Context, job *rebase.Job) error {
			started <- job.Task
			return harness.UntilDone(ctx, job)
		}, &rebase.TaskOptions{LaneConcurrency: 1})
	}
	running := r.Start(w)
	for range tasks {
		harness.Await(t, started)
	}
	require.ElementsMatch(t, tasks, harness.List[string](r, `select task from rebase.jobs where status = 'running'`))
	require.NoError(t, r.StopNow(w, running))
}

func TestTheMiddlewareForAsynqKeepsAnInterruptedJobThatReturnsPermanent(t *testing.T) {
	inRoot(t)
	t.Parallel()
	require.Contains(t, documents(t)["docs/guides/from-asynq.md"], "err := next(ctx, job)\n\t\treturn cmp.Or(context.Cause(ctx), err)")
	keepInterrupted := func(next rebase.Handler) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error {
			err := next(ctx, job)
			return cmp.Or(context.Cause(ctx), err)
		}
	}
	r := harness.NewRig(t)
	id := r.Enqueue("sync", nil)
	started := make(chan struct{})
	w := r.Worker(&rebase.WorkerOptions{Middleware: []rebase.Middleware{keepInterrupted}})
	w.Register("sync", func(ctx context.Context, _ *rebase.Job) error {
		close(started)
		<-ctx.Done()
		return rebase.Permanent(ctx.Err())
	}, nil)
	running := r.Start(w)
	harness.Await(t, started)
	require.NoError(t, r.StopNow(w, running))

	job := r.Job(id)
	require.Equal(t, rebase.StatusPending, job.Status)
	require.Zero(t, job.Attempts)
}

func TestTheRemediesForGueKeepAJobThatFailsOrIsInterrupted(t *testing.T) {
	pgtest.InCheck(t)
	inRoot(t)
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("sync", nil)
	const failures = 4 // more than the default attempts
	hasDeadline := make(chan bool, 1)
	w := r.Worker(&rebase.WorkerOptions{MaxAttempts: math.MaxInt32, Timeout: -1})
	w.Register("sync", func(ctx context.Context, job *rebase.Job) error {
		if job.Attempts <= failures {
			return errors.New("connection refused")
		}
		_, ok := ctx.Deadline()
		hasDeadline <- ok
		<-ctx.Done()
		return nil
	}, nil)
	running := r.Start(w)
	require.False(t, harness.Await(t, hasDeadline))
	require.NoError(t, r.StopNow(w, running))

	job := r.Job(id)
	require.Equal(t, rebase.StatusPending, job.Status)
	require.Equal(t, failures, job.Attempts)
	require.Equal(t, math.MaxInt32, job.MaxAttempts)
}

// The running job has its key, so the order of the two calls decides whether its successor is a duplicate.
func TestASuccessorThatFollowsCompleteTxMayHaveTheSameKey(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	key := &rebase.EnqueueOptions{IdempotencyKey: "account-7"}
	r.Enqueue("import", key)
	var pages atomic.Int32
	r.Once("import", nil, func(ctx context.Context, job *rebase.Job) error {
		return pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error {
			if err := job.CompleteTx(ctx, tx); err != nil || pages.Add(1) == 5 {
				return err
			}
			_, err := r.Q.EnqueueTx(ctx, tx, "import", nil, key)
			return err
		})
	})
	require.Equal(t, 5, r.Count(`status = 'succeeded'`))
}

func TestASnoozeAfterOneReceiversRefusalDelaysNoOtherJobOfTheLane(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ids := r.EnqueueMany("deliver", 5, &rebase.EnqueueOptions{Lane: "tenant"})
	r.Once("deliver", &rebase.WorkerOptions{Concurrency: 1}, func(_ context.Context, job *rebase.Job) error {
		if job.ID == ids[0] {
			return rebase.Snooze(time.Hour)
		}
		return nil
	})
	require.Equal(t, 4, r.Count(`status = 'succeeded'`))
}

func TestASubscriberRecordsTheFinalFailureOnceAfterAShutdownAndATimeout(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	const check, record rebase.Task[any] = "check", "record-failure"
	id := r.Enqueue(string(check), &rebase.EnqueueOptions{MaxAttempts: 1})
	started := make(chan struct{})
	start := func() (*rebase.Worker, *harness.Running) {
		w := r.Worker(nil)
		w.Register(string(check), func(ctx context.Context, job *rebase.Job) error {
			started <- struct{}{}
			return harness.UntilDone(ctx, job)
		}, nil)
		check.Failed().Subscribe(w, record)
		running := r.Start(w)
		harness.Await(t, started)
		return w, running
	}
	require.NoError(t, r.StopNow(start()))
	require.Zero(t, r.Count(`task = 'record-failure'`))

	w, _ := start()
	harness.TimeOut(w)
	r.Ends(id, rebase.StatusFailed)
	require.Equal(t, 1, r.Count(`task = 'record-failure'`))
}

func TestCancelAllWithTheStatusPendingLeavesARunningJob(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	running, waiting := r.Enqueue("export", nil), r.Enqueue("export", &rebase.EnqueueOptions{Delay: time.Hour})
	r.Once("export", nil, func(ctx context.Context, _ *rebase.Job) error {
		_, err := r.Q.CancelAll(ctx, rebase.Filter{IDs: rebase.IDs(running, waiting), Status: rebase.StatusPending}, "unwanted")
		return err
	})
	require.Equal(t, rebase.StatusSucceeded, r.Status(running))
	require.Equal(t, rebase.StatusCancelled, r.Status(waiting))
}

func TestTheRecipeForWeightsSharesTenSlotsAndLetsTheLastQueueBorrowThem(t *testing.T) {
	t.Parallel()
	options := map[string]*rebase.TaskOptions{
		"critical": {ConcurrencyGroup: "critical", Concurrency: 6, Priority: 2},
		"default":  {ConcurrencyGroup: "default", Concurrency: 3, Priority: 1},
		"low":      nil,
	}
	for _, want := range []map[string]int{{"critical": 6, "default": 3, "low": 1}, {"low": 10}} {
		r := harness.NewRig(t)
		for task := range want {
			r.EnqueueMany(task, 20, nil)
		}
		started := make(chan string, 10)
		w := r.Worker(&rebase.WorkerOptions{Concurrency: 10})
		for task, opts := range options {
			w.Register(task, func(ctx context.Context, job *rebase.Job) error {
				started <- job.Task
				return harness.UntilDone(ctx, job)
			}, opts)
		}
		running := r.Start(w)
		got := map[string]int{}
		for range 10 {
			got[harness.Await(t, started)]++
		}
		require.NoError(t, r.StopNow(w, running))
		require.Equal(t, want, got)
	}
}
