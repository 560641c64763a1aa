package bulk_test

// Operations on many jobs, of which other transactions have locked some.

import (
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/otherschema"
)

// The lock ends before the second transaction of the operation.
func TestCancelAllReturnsToAJobThatWasLocked(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	release, batches := r.Hold(r.EnqueueMany("t", 3, nil)[1]), 0
	traced := r.TracingRounds(func(_ *pgx.Conn, round []*pgx.QueuedQuery) {
		if strings.Contains(round[2].SQL, otherschema.Schema.SQL("set_config('rebase.locked'")) {
			if batches++; batches == 2 {
				release()
			}
		}
	})
	n, err := traced.Q.CancelAll(t.Context(), rebase.Filter{Task: "t"}, "")
	require.NoError(t, err)
	require.Equal(t, 3, n)
	require.Empty(t, traced.Log.Matching("locked"))
}

// The lock ends between the operation's attempt to apply the replacement and one of its transactions.
func TestCancelAllFollowsTheReplacementOfAJobThatWasLocked(t *testing.T) {
	t.Parallel()
	for _, lockedBatches := range []int{0, 1} {
		r := harness.NewRig(t)
		id := r.ReplaceWith(1)
		r.ReplaceWith(2)
		release, batches := r.Hold(id), 0
		traced := r.TracingRounds(func(_ *pgx.Conn, round []*pgx.QueuedQuery) {
			if strings.Contains(round[2].SQL, otherschema.Schema.SQL("set_config('rebase.locked'")) {
				if batches++; batches > lockedBatches {
					release()
				}
			}
		})
		r.Until(func() bool { // on a busy machine, an operation can give up before the lock has ended
			n, err := traced.Q.CancelAll(t.Context(), rebase.Filter{Task: "a"}, "")
			require.NoError(t, err)
			return n == 1
		}, "the job is cancelled")
		require.JSONEq(t, "2", string(r.Job(id).Payload), "locked for %d batches", lockedBatches)
	}
}

func TestAnOperationSelectsABrieflyLockedJobByTheFieldsOfItsReplacement(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.ReplaceWith(1)
	r.Offer("a", &rebase.EnqueueOptions{IdempotencyKey: "k", Replace: true, Lane: "new"})
	release, tried := r.Hold(id), false
	traced := r.TracingRounds(func(_ *pgx.Conn, round []*pgx.QueuedQuery) {
		if tried {
			release()
		}
		tried = slices.ContainsFunc(round, func(q *pgx.QueuedQuery) bool { return strings.Contains(q.SQL, ".apply_replacements(") })
	})
	n, err := traced.Q.CancelAll(t.Context(), rebase.Filter{Task: "a", Lane: "new"}, "")
	require.NoError(t, err)
	require.Equal(t, 1, n)
}

func TestAnOperationLogsTheJobsThatStayLocked(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ids := r.EnqueueMany("t", 3, nil)
	r.Claimed(ids[2])
	r.Hold(ids[1])
	r.Hold(ids[2]) // DeleteAll leaves a running job in any case
	n, err := r.Q.DeleteAll(t.Context(), rebase.Filter{Task: "t"})
	require.NoError(t, err)
	require.Equal(t, 1, n)
	require.Len(t, r.Log.Matching("have locked them", "jobs=1", "job_ids="+harness.Itoa(ids[1])), 1)
}
