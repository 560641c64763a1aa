package bulk_test

// Redrive with StatusCancelled.

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestRedriveTakesCancelledJobsOnlyIfTheFilterNamesTheStatus(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.EnqueueMany("t", 3, nil)
	r.Enqueue("t", &rebase.EnqueueOptions{IdempotencyKey: "taken"})
	_, err := r.Q.CancelAll(t.Context(), rebase.Filter{Task: "t"}, "")
	require.NoError(t, err)
	r.Enqueue("t", &rebase.EnqueueOptions{IdempotencyKey: "taken"})
	dead(r, "t", 2)
	redrive := func(status rebase.Status, limit int) int {
		n, err := r.Q.Redrive(t.Context(), rebase.Filter{Task: "t", Status: status}, limit)
		require.NoError(t, err)
		return n
	}
	require.Equal(t, 1, redrive(rebase.StatusCancelled, 1))
	require.Equal(t, 2, redrive("", 0))
	require.Equal(t, 2, redrive(rebase.StatusCancelled, 0))
	require.Equal(t, []int64{4}, r.Listed(rebase.Filter{Status: rebase.StatusCancelled}))
	require.Equal(t, 6, r.Once("t", nil, harness.Succeed))
}

// CancelAll ends a sequence from its last job, and a family from its root. No commit of Redrive may let that job start.
func TestRedriveUndoesACancellationInReverse(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	sequence := r.EnqueueMany("s", 600, &rebase.EnqueueOptions{Sequence: "s"})
	root, _ := generations(r, 598)
	for last, f := range map[int64]rebase.Filter{sequence[599]: {Sequence: "s"}, root: {Family: root}} {
		_, err := r.Q.CancelAll(t.Context(), f, "")
		require.NoError(t, err)
		q := r.TracingRounds(func(*pgx.Conn, []*pgx.QueuedQuery) {
			if r.Count(`status = 'cancelled'`) > 0 {
				require.Equal(t, rebase.StatusCancelled, r.Status(last))
			}
		}).Q
		f.Status = rebase.StatusCancelled
		n, err := q.Redrive(t.Context(), f, 0)
		require.NoError(t, err)
		require.Equal(t, 600, n)
		require.True(t, r.Job(last).Parked())
	}
}
