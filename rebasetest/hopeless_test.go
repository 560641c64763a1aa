package rebasetest_test

// Finish and WorkAll with jobs that always fail.

import (
	"context"
	"errors"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

func declined(context.Context) (any, error) { return nil, errors.New("card declined") }

func charges(ctx context.Context, job *rebase.Job, _ mail) error {
	_, err := rebase.Step(ctx, job, "charge", declined)
	return err
}

// triesToCharge returns a handler that succeeds when its Try has failed for good.
func triesToCharge(tries int) handler {
	return func(ctx context.Context, job *rebase.Job, _ mail) error {
		_, _, err := rebase.Try(ctx, job, "charge", declined, &rebase.TryOptions{MaxAttempts: tries})
		return err
	}
}

// worn enqueues a job that has already failed some of its attempts.
func (b *bench) worn(failed, maxAttempts int) int64 {
	id := b.mail("ada", &rebase.EnqueueOptions{MaxAttempts: maxAttempts})
	b.exec(`update rebase.jobs set attempts = $2, runs = $2 where id = $1`, id, failed)
	return id
}

func TestFinishAndWorkAllReportTheErrorOfAStepWithEndlessAttempts(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	w := b.worker(charges, &rebase.WorkerOptions{Backoff: func(int) time.Duration { return time.Hour }})
	const message = `rebasetest: job %d of task "send-mail" has failed 200 attempts: card declined`

	id := b.worn(197, math.MaxInt32)
	require.Equal(t, fmt.Sprintf(message, id), b.failure(func(t rebasetest.TB) { rebasetest.Finish(t, b.tx, w, sendMail, id) }))
	id = b.worn(199, math.MaxInt32)
	require.Equal(t, fmt.Sprintf(message, id), b.failure(func(t rebasetest.TB) { rebasetest.WorkAll(t, b.tx, w) }))
}

func TestFinishReturnsAJobThatUsesUpItsAttemptsOrSucceedsInTime(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	dead := rebasetest.Finish(t, b.tx, b.worker(charges, nil), sendMail, b.worn(198, 202))
	require.Equal(t, []any{rebase.StatusFailed, 202}, []any{dead.Status, dead.Attempts})

	lucky := rebasetest.Finish(t, b.tx, b.worker(fine, nil), sendMail, b.worn(199, math.MaxInt32))
	require.Equal(t, rebase.StatusSucceeded, lucky.Status)
}

func TestFinishReportsTheErrorOfAnEndlessTry(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBench(t)
	id := b.mail("ada", nil)
	w := b.worker(triesToCharge(math.MaxInt32), nil)
	require.Equal(t, fmt.Sprintf(`rebasetest: step "charge" of job %d of task "send-mail" has failed 200 tries: card declined`, id),
		b.failure(func(t rebasetest.TB) { rebasetest.Finish(t, b.tx, w, sendMail, id) }))
	require.Equal(t, 200, rebasetest.RequireEnqueued(t, b.tx, sendMail).Runs)
}

func TestFinishLetsALongTryUseUpItsAttempts(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	b := newBench(t)
	job := rebasetest.Finish(t, b.tx, b.worker(triesToCharge(205), nil), sendMail, b.mail("ada", nil))
	require.Equal(t, []any{rebase.StatusSucceeded, 205}, []any{job.Status, job.Runs})
}

// The history still contains the earlier tries. Counting them again in each run would exceed 200 in the 20th run.
func TestFinishCountsEachFailedTryOnce(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const runs = 25
	b := newBench(t)
	w := b.worker(func(ctx context.Context, job *rebase.Job, m mail) error {
		if job.Runs == runs {
			return nil
		}
		return triesToCharge(math.MaxInt32)(ctx, job, m)
	}, nil)
	job := rebasetest.Finish(t, b.tx, w, sendMail, b.mail("ada", nil))
	require.Equal(t, []any{rebase.StatusSucceeded, runs}, []any{job.Status, job.Runs})
}

func TestTheFailedTriesOfSeveralJobsAreNotAddedUp(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	b := newBench(t)
	for range 201 {
		b.mail("ada", nil)
	}
	w := b.worker(triesToCharge(math.MaxInt32), &rebase.WorkerOptions{Backoff: func(int) time.Duration { return time.Hour }})
	rebasetest.WorkAll(t, b.tx, w)
	require.Equal(t, 201, query[int](b, b.tx, `select count(*) from rebase.jobs where runs = 1`))
}
