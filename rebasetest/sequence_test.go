package rebasetest_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/rebasetest"
)

func TestJobsWaitForTheirSequenceAndTheirDependencies(t *testing.T) {
	t.Parallel()
	const post rebase.Task[int] = "post"
	r := harness.NewRig(t)
	tx := r.Begin(pgx.TxOptions{})
	enqueue := func(opts rebase.EnqueueOptions) int64 {
		return harness.One(t)(post.EnqueueTx(t.Context(), r.Q, tx, 0, &opts))
	}
	first, second := enqueue(rebase.EnqueueOptions{Sequence: "s"}), enqueue(rebase.EnqueueOptions{Sequence: "s"})
	enqueue(rebase.EnqueueOptions{After: []int64{enqueue(rebase.EnqueueOptions{After: []int64{second}})}})

	w := r.Worker(nil)
	post.Handle(w, func(_ context.Context, job *rebase.Job, _ int) error {
		require.Equal(t, "s", job.Sequence)
		if job.ID == second {
			return rebase.ErrCancelled
		}
		if job.Attempts == 1 {
			return harness.ErrBoom
		}
		return nil
	}, nil)
	for _, want := range []int64{first, first, second} {
		require.Equal(t, want, rebasetest.WorkOne(t, tx, w, post).Job.ID)
		rebasetest.Advance(t, tx, time.Minute) // even a Backoff of zero is a delay
	}
	for _, job := range rebasetest.Enqueued(t, tx, post)[1:] {
		require.Equal(t, rebase.StatusCancelled, job.Status)
	}
}

func TestWorkJobDoesNotRunAJobBeforeItsTurn(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	for range 2 {
		b.mail("ada", &rebase.EnqueueOptions{Sequence: "s"})
	}
	jobs, w := rebasetest.Enqueued(t, b.tx, sendMail), b.worker(fine, nil)
	require.Contains(t, b.failure(func(tb rebasetest.TB) { rebasetest.WorkJob(tb, b.tx, w, jobs[1]) }), "waits for other jobs")
	for _, job := range jobs {
		require.Equal(t, rebase.EventSucceeded, rebasetest.WorkJob(t, b.tx, w, job).Outcome)
	}
}

func TestAJobWithAnyOutcomeRunsAfterADeadLetter(t *testing.T) {
	t.Parallel()
	const post rebase.Task[int] = "post"
	r := harness.NewRig(t)
	tx := r.Begin(pgx.TxOptions{})
	enqueue := func(opts rebase.EnqueueOptions) int64 {
		return harness.One(t)(post.EnqueueTx(t.Context(), r.Q, tx, 0, &opts))
	}
	first, second := enqueue(rebase.EnqueueOptions{Sequence: "s"}), enqueue(rebase.EnqueueOptions{Sequence: "s", AnyOutcome: true})
	third := enqueue(rebase.EnqueueOptions{After: []int64{second}, AnyOutcome: true})
	w := r.Worker(nil)
	post.Handle(w, func(context.Context, *rebase.Job, int) error { return rebase.Permanent(harness.ErrBoom) }, nil)
	for _, want := range []int64{first, second, third} {
		require.Equal(t, want, rebasetest.WorkOne(t, tx, w, post).Job.ID)
	}
}
