package repository_test

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

var failures atomic.Int64

func countFailures(next rebase.Handler) rebase.Handler {
	return func(ctx context.Context, job *rebase.Job) error {
		err := next(ctx, job)
		_, permanent := errors.AsType[*rebase.PermanentError](err)
		_, snoozed := errors.AsType[*rebase.SnoozeError](err) // also matches a workflow that must wait
		_, limited := errors.AsType[*rebase.RateLimitedError](err)
		switch {
		case permanent, context.Cause(ctx) == rebase.ErrTimeout:
			failures.Add(1)
		case snoozed, limited, errors.Is(err, rebase.ErrCancelled):
		case err != nil && ctx.Err() == nil: // not a shutdown or a cancellation
			failures.Add(1)
		}
		return err
	}
}

// The cases share the counter, so they run one after the other.
func TestAMiddlewareCanCountTheAttemptsThatTheWorkerRecordsAsFailed(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	var worker *rebase.Worker
	boom := errors.New("boom")
	returns := func(err error) rebase.Handler {
		return func(context.Context, *rebase.Job) error { return err }
	}
	step := func(result error) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error {
			_, err := rebase.Step(ctx, job, "charge", func(context.Context) (int, error) { return 0, result })
			return err
		}
	}
	try := func(tries int) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error {
			opts := &rebase.TryOptions{MaxAttempts: tries, Backoff: harness.At(time.Hour)}
			_, failed, err := rebase.Try(ctx, job, "charge", func(context.Context) (int, error) { return 0, boom }, opts)
			if failed != nil {
				return failed
			}
			return err
		}
	}
	for task, c := range map[string]struct {
		handler rebase.Handler
		status  rebase.Status
	}{
		"success":          {returns(nil), rebase.StatusSucceeded},
		"error":            {returns(boom), rebase.StatusFailed},
		"retry after":      {returns(rebase.RetryAfter(time.Hour, boom)), rebase.StatusFailed},
		"permanent snooze": {returns(rebase.Permanent(rebase.Snooze(0))), rebase.StatusFailed},
		"snooze":           {returns(fmt.Errorf("later: %w", rebase.Snooze(time.Hour))), rebase.StatusPending},
		"rate limited":     {returns(rebase.RateLimited(time.Hour, boom)), rebase.StatusPending},
		"cancels itself":   {returns(rebase.ErrCancelled), rebase.StatusCancelled},
		"failed step":      {step(boom), rebase.StatusFailed},
		"snoozed step":     {step(rebase.Snooze(time.Hour)), rebase.StatusPending},
		"first try":        {try(2), rebase.StatusPending},
		"last try":         {try(1), rebase.StatusFailed},
		"sleep": {func(ctx context.Context, job *rebase.Job) error {
			return job.Sleep(ctx, "nap", time.Hour)
		}, rebase.StatusPending},
		"await": {func(ctx context.Context, job *rebase.Job) error {
			_, _, err := rebase.Signal[int]("approved").Await(ctx, job, 0)
			return err
		}, rebase.StatusPending},
		"await children": {func(ctx context.Context, job *rebase.Job) error {
			_, err := rebase.StepTx(ctx, job, "split", func(ctx context.Context, tx pgx.Tx) (rebase.Enqueued, error) {
				return r.Q.EnqueueTx(ctx, tx, "child", nil, &rebase.EnqueueOptions{Parent: job.ID})
			})
			return errors.Join(err, job.AwaitChildren(ctx))
		}, rebase.StatusPending},
		"is cancelled": {func(ctx context.Context, job *rebase.Job) error {
			if err := r.Q.Cancel(t.Context(), job.ID, "no longer needed"); err != nil {
				return err
			}
			return harness.UntilDone(ctx, job)
		}, rebase.StatusCancelled},
		"timeout": {func(ctx context.Context, _ *rebase.Job) error {
			harness.TimeOut(worker)
			<-ctx.Done()
			return nil
		}, rebase.StatusFailed},
	} {
		failures.Store(0)
		returned := make(chan struct{})
		report := func(next rebase.Handler) rebase.Handler {
			return func(ctx context.Context, job *rebase.Job) error {
				defer close(returned)
				return next(ctx, job)
			}
		}
		id := r.Enqueue(task, &rebase.EnqueueOptions{MaxAttempts: 1})
		worker = r.Worker(&rebase.WorkerOptions{Middleware: []rebase.Middleware{report, countFailures}})
		worker.Register(task, c.handler, nil)
		_, err := worker.RunOnce(t.Context())
		require.NoError(t, err, task)
		harness.Await(t, returned)
		require.Equal(t, c.status, r.Status(id), task)
		want := map[rebase.Status]int64{rebase.StatusFailed: 1}[c.status]
		require.Equal(t, want, failures.Load(), task)
	}
}

func TestTheDocumentedQueryForUnfinishedJobsReadsNoFinishedJob(t *testing.T) {
	inRoot(t)
	t.Parallel()
	query := regexp.MustCompile(`select count.*crashes.*;`).FindString(documents(t)["docs/reference/sql.md"])
	r := harness.NewRig(t)
	r.EnqueueMany("export", 5000, nil)
	r.Exec(`update rebase.jobs set status = 'succeeded', finished_at = now() where id > 2`)
	r.Exec(`update rebase.jobs set crashes = 1 where id = 2`)
	r.Exec(`vacuum analyze rebase.jobs`)
	require.Equal(t, 2, harness.Ask[int](r, query))
	plan := fmt.Sprint(harness.List[string](r, "explain "+query))
	require.Contains(t, plan, "jobs_unfinished")
	require.Contains(t, plan, "jobs_reaped")
}
