package rebasetest_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/rebasetest"
)

// The transaction began before its jobs were enqueued, so now() is not the present.
func TestStatementsInTheTestsTransactionUseThePresentTime(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.mail("ada", nil)
	next := b.mail("bob", nil)
	w := b.worker(func(ctx context.Context, _ *rebase.Job, _ mail) error {
		stats, err := b.queue.Stats(ctx)
		require.NoError(t, err)
		require.Equal(t, 1, stats.Tasks[0].Ready)
		x, err := b.queue.Explain(ctx, next)
		require.NoError(t, err)
		require.False(t, x.At.Before(x.Job.RunAt))
		return nil
	}, nil)
	job := rebasetest.WorkOne(t, b.tx, w, sendMail).Job
	require.True(t, job.StartedAt.After(job.CreatedAt))
	require.True(t, job.FinishedAt.After(*job.StartedAt))
}
