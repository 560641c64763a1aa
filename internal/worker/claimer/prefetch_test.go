package claimer_test

// Claiming ahead: a stock for quick handlers, so that their slots never wait for a claim; none
// where a job in stock would only wait. Jobs that wait in it nevertheless are given back.

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Handlers that were quick get stuck: what was claimed ahead for them goes back
// soon, its attempt unused, for others to run.
func TestWhatWaitsTooLongInStockIsGivenBack(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	const quick, n = 1000, 3000
	harness.EnqueueMany(t, pool, "stock", n, nil)
	var begun atomic.Int64
	release := make(chan struct{})
	w := harness.NewWorker(t, pool, 3, "stock", func(context.Context, *rebase.Job) error {
		if begun.Add(1) > quick {
			<-release
		}
		return nil
	}, nil)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()
	count := func(where string) (n int) {
		require.NoError(t, pool.QueryRow(t.Context(), "select count(*) from rebase.jobs where "+where).Scan(&n))
		return n
	}
	require.Eventually(t, func() bool { return begun.Load() == quick+3 }, 30*time.Second, time.Millisecond)
	// The worker may still record quick jobs, or claim further ones, after the last handler has begun.
	givenBack := func() bool {
		return count("status = 'pending' and runs > 0") > 0 && count("status = 'pending' and attempts = 0") == n-quick-3
	}
	require.Eventually(t, givenBack, 30*time.Second, 20*time.Millisecond, "nothing was claimed ahead, or it was not given back")
	require.Zero(t, count("status = 'pending' and history is not null"))
	close(release)
	require.Eventually(t, func() bool { return count("status = 'succeeded'") == n }, 30*time.Second, 20*time.Millisecond)
	stop()
	require.NoError(t, <-ended)
}
