package journal_test

import (
	"cmp"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// perStep runs what is due with PerStep, and returns the job.
func (r *rig) perStep(opts *rebase.TaskOptions, h rebase.Handler) *rebase.Job {
	r.T.Helper()
	opts.PerStep = true
	w := r.Worker(&rebase.WorkerOptions{Backoff: func(n int) time.Duration { return time.Duration(n) * time.Hour }})
	w.Register(task, h, opts)
	require.NoError(r.T, second(w.RunOnce(r.T.Context())))
	return r.Job(r.id)
}

// failingAt returns a handler with numbered steps, of which the nth fails.
func (r *rig) failingAt(n int) rebase.Handler {
	return func(ctx context.Context, job *rebase.Job) error {
		for i := range n {
			if err := r.step(ctx, job, fmt.Sprint(i)); err != nil {
				return err
			}
		}
		return second(rebase.Step(ctx, job, fmt.Sprint(n), func(context.Context) (int, error) { return 0, harness.ErrBoom }))
	}
}

func TestWithPerStepOnlyFailuresWithoutProgressAddUp(t *testing.T) {
	r := newRig(t)
	for _, c := range []struct{ step, attempts int }{{0, 1}, {0, 2}, {1, 1}, {2, 1}, {2, 2}} {
		job := r.perStep(&rebase.TaskOptions{}, r.failingAt(c.step))
		require.Equal(t, c.attempts, job.Attempts)
		require.WithinDuration(t, job.UpdatedAt.Add(time.Duration(c.attempts)*time.Hour), job.RunAt, harness.Patience, "the backoff also begins again")
		r.runNow()
	}
	require.Equal(t, failed, r.perStep(&rebase.TaskOptions{}, r.failingAt(2)).Status)
}

// Guarantee 4. The job has used all its setbacks, but none of its attempts.
func TestWithPerStepProgressAlsoRenewsTheSetbacks(t *testing.T) {
	r := newRig(t)
	r.Exec(`update rebase.jobs set setbacks = 25, runs = 25`)
	r.perStep(&rebase.TaskOptions{}, func(ctx context.Context, job *rebase.Job) error {
		return cmp.Or(r.step(ctx, job, "progress"), harness.PgError("57P01"))
	})
	require.Equal(t, []int{0, 1}, harness.Ask[[]int](r.Rig, `select array[attempts, setbacks] from rebase.jobs`))
}

func TestWithoutPerStepProgressRenewsNothing(t *testing.T) {
	r := newRig(t)
	r.Exec(`update rebase.jobs set attempts = 2, runs = 2`)
	r.run(r.failingAt(1), failed, "0")
}

func TestWithPerStepTheOutcomeOfAWaitIsProgressAndItsBeginningIsNot(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	r.Exec(`update rebase.jobs set attempts = 2, runs = 2`)
	h := func(ctx context.Context, job *rebase.Job) error {
		if err := r.await(ctx, job); err != nil {
			return err
		}
		return harness.ErrBoom
	}
	require.Equal(t, 2, r.perStep(&rebase.TaskOptions{}, h).Attempts)
	r.send(1)
	job := r.perStep(&rebase.TaskOptions{}, h)
	require.Equal(t, []any{pending, 1}, []any{job.Status, job.Attempts})
}

func TestWithPerStepACrashAfterProgressInTheLastAttemptIsNotTheEnd(t *testing.T) {
	r := newRig(t)
	r.Exec(`update rebase.jobs set attempts = 2, runs = 2`)
	far, proxy := r.Behind()
	dead := make(chan struct{})
	w := far.Worker(&rebase.WorkerOptions{ShutdownTimeout: 30 * time.Millisecond})
	w.Register(task, func(ctx context.Context, job *rebase.Job) error {
		defer close(dead)
		defer harness.Kill(proxy)
		return r.step(ctx, job, "progress")
	}, &rebase.TaskOptions{PerStep: true})
	running := far.Start(w)
	harness.Await(t, dead)
	running.Cancel()
	<-running.Done
	r.Until(func() bool { // a renewal that has already reached the server can still lock the claim, or extend it
		r.Expire()
		r.Reap()
		return r.Count(`status = 'running'`) == 0
	}, "the job is taken back")
	job := r.Job(r.id)
	require.Equal(t, []string{"crashed "}, history(job))
	require.Equal(t, pending, job.Status)
}

func TestWithPerStepAStepThatHangsTimesOut(t *testing.T) {
	r := newRig(t)
	// The timeout can pass before the handler is called, so package dispatch tests the errors of the context.
	job := r.perStep(&rebase.TaskOptions{Timeout: 50 * time.Millisecond}, harness.UntilDone)
	require.Contains(t, job.LastError, "timed out")
}

func TestWithPerStepARunLastsLongerThanItsTimeout(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	const timeout = 5 * time.Second
	job := r.perStep(&rebase.TaskOptions{Timeout: timeout}, func(ctx context.Context, job *rebase.Job) error {
		for i, began := 0, time.Now(); time.Since(began) < timeout+time.Second; i++ {
			harness.Pause(50 * time.Millisecond)
			if err := r.step(ctx, job, fmt.Sprint(i)); err != nil {
				return err
			}
		}
		return ctx.Err()
	})
	require.Equal(t, succeeded, job.Status, job.LastError)
}
