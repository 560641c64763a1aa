package rebase_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The reaper computes the default backoff in SQL, without jitter. It applies from the second death on.
func TestGoAndSQLHaveTheSameDefaultBackoff(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	for attempt, seconds := range map[int]time.Duration{1: 1, 2: 5, 3: 25, 6: 3125, 7: 3600, 100_000: 3600} {
		want := seconds * time.Second
		require.InEpsilon(t, want, rebase.DefaultBackoff(attempt), 0.2, "attempt %d", attempt)

		id := r.Enqueue("t", &rebase.EnqueueOptions{MaxAttempts: attempt + 1})
		r.Claimed(id)
		r.Exec(`update rebase.jobs set attempts = $2, crashes = 2 where id = $1`, id, attempt)
		r.Expire()
		r.Reap()
		j := r.Job(id)
		require.Equal(t, want, j.RunAt.Sub(j.UpdatedAt), "attempt %d", attempt)
	}
}
