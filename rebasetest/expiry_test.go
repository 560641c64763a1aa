package rebasetest_test

// The helpers let jobs expire as a worker does.

import (
	"context"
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
