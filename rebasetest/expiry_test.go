package rebasetest_test

// The helpers let jobs expire as a worker does.

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/rebasetest"
)

func TestAdvanceCancelsAJobWhenItsExpiryHasPassed(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.mail("ada", &rebase.EnqueueOptions{Delay: time.Hour, ExpiresIn: 48 * time.Hour})
	rebasetest.Advance(t, b.tx, 48*time.Hour)
	require.Equal(t, "pending", query[string](b, b.tx, `select status from rebase.jobs`))
	rebasetest.Advance(t, b.tx, time.Hour)
	require.Equal(t, "cancelled: expired", query[string](b, b.tx, `select status || ': ' || last_error from rebase.jobs`))
}

func TestFinishAdvancesToAnExpiry(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	w := b.worker(func(ctx context.Context, job *rebase.Job, _ mail) error {
		_, _, err := rebase.Signal[int]("never").Await(ctx, job, 0)
		return err
	}, nil)
	enqueue := func(o rebase.EnqueueOptions) int64 {
		made, err := sendMail.EnqueueTx(t.Context(), b.queue, b.tx, mail{}, &o)
		require.NoError(t, err)
		return made.ID
	}
	id := enqueue(rebase.EnqueueOptions{ExpiresIn: time.Hour})
	dependent := enqueue(rebase.EnqueueOptions{After: []int64{id}})
	require.Equal(t, rebase.StatusCancelled, rebasetest.Finish(t, b.tx, w, sendMail, dependent).Status)
	job := rebasetest.Finish(t, b.tx, w, sendMail, id)
	require.Equal(t, "expired", job.LastError)
	require.Equal(t, 1, job.Runs)
}

// Without a reminder, only the claim can find the job.
func TestNoHelperRunsAnExpiredJob(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.mail("ada", nil)
	query[int64](b, b.tx, `update rebase.jobs set expires_at = now() returning id`)
	rebasetest.WorkAll(t, b.tx, b.worker(fine, nil))
	require.Equal(t, "cancelled: expired", query[string](b, b.tx, `select status || ': ' || last_error from rebase.jobs`))
}

// Two skips of six minutes exceed an expiry of ten.
func TestNoHelperSkipsPastAnExpiry(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		handler func(context.Context, *rebase.Job, mail) error
		skip    func(rebasetest.TB, *bench, *rebase.Worker, *rebase.Job)
	}{
		"WorkJob": {
			func(context.Context, *rebase.Job, mail) error { return rebase.Snooze(6 * time.Minute) },
			func(t rebasetest.TB, b *bench, w *rebase.Worker, job *rebase.Job) {
				rebasetest.WorkJob(t, b.tx, w, job)
			},
		},
		"SkipWait": {
			func(ctx context.Context, job *rebase.Job, _ mail) error {
				return errors.Join(job.Sleep(ctx, "first", 6*time.Minute), job.Sleep(ctx, "second", 6*time.Minute))
			},
			func(t rebasetest.TB, b *bench, w *rebase.Worker, job *rebase.Job) {
				rebasetest.SkipWait(t, b.tx, job)
				rebasetest.WorkOne(t, b.tx, w, sendMail)
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			b.mail("ada", &rebase.EnqueueOptions{ExpiresIn: 10 * time.Minute})
			w := b.worker(c.handler, nil)
			job := rebasetest.WorkOne(t, b.tx, w, sendMail).Job
			c.skip(t, b, w, job)
			require.Contains(t, b.failure(func(t rebasetest.TB) { c.skip(t, b, w, job) }), "expires before it is due")
			require.Equal(t, "expired", rebasetest.Finish(t, b.tx, w, sendMail, job.ID).LastError)
		})
	}
}
