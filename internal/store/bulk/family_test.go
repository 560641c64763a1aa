package bulk_test

// Filter.Family and Filter.Unfinished.

import (
	"context"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// generations makes a family of three levels. In the order of the tasks, children precede their parents.
func generations(r *harness.Rig, leaves int) (root, middle int64) {
	root = r.Enqueue("c", harness.Above(rebase.Item{Task: "b", Options: harness.Above(slices.Repeat([]rebase.Item{{Task: "a"}}, leaves)...)}))
	return root, r.Listed(rebase.Filter{Parent: root})[0]
}

func TestFamilySelectsAJobAndItsDescendants(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	root, middle := generations(r, 2)
	other, _ := generations(r, 2)
	require.Len(t, r.Listed(rebase.Filter{Family: root}), 4)
	require.Len(t, r.Listed(rebase.Filter{Family: middle, Status: rebase.StatusPending}), 3)
	require.Len(t, r.Listed(rebase.Filter{Family: root, Parent: middle}), 2)
	require.Equal(t, []int64{middle}, r.Listed(rebase.Filter{Family: root, IDs: rebase.IDs(other, middle)}))
	require.Empty(t, r.Listed(rebase.Filter{Family: 404}))
	r.Exec(`update rebase.details set parent = $2 where id = $1`, root, middle)
	require.Len(t, r.Listed(rebase.Filter{Family: root}), 4, "a cycle")
}

func TestNoCommitEndsAChildBeforeItsParent(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	other, _ := generations(r, 1)
	for _, deletes := range []bool{false, true} {
		root, middle := generations(r, 600)
		q := r.TracingRounds(func(*pgx.Conn, []*pgx.QueuedQuery) {
			if r.Count(`finished_at is null and task = 'a'`) < 601 {
				require.Zero(t, r.Count(`finished_at is null and id in ($1, $2)`, root, middle))
			}
		}).Q
		end := q.DeleteAll
		if !deletes {
			end = func(ctx context.Context, f rebase.Filter) (int, error) { return q.CancelAll(ctx, f, "") }
		}
		n, err := end(t.Context(), rebase.Filter{Family: root})
		require.NoError(t, err)
		require.Equal(t, 602, n)
	}
	require.Len(t, r.Listed(rebase.Filter{Family: other, Unfinished: true}), 3)
}

func TestTheDescendantsOfAParentThatCannotBeCancelledStay(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	root, middle := generations(r, 2)
	family := rebase.Filter{Family: root}
	release := r.Hold(middle)
	require.NoError(t, second(r.Q.CancelAll(t.Context(), family, "")))
	require.Equal(t, 3, r.Count(`status = 'pending'`))
	release()
	r.Exec(`alter table rebase.jobs add constraint stays check (task <> 'b' or status = 'pending')`)
	require.ErrorContains(t, second(r.Q.CancelAll(t.Context(), family, "")), "stays")
	require.Equal(t, 3, r.Count(`status = 'pending'`))
	r.Exec(`alter table rebase.jobs drop constraint stays`)
	require.NoError(t, second(r.Q.CancelAll(t.Context(), family, "")))
	require.Equal(t, 4, r.Count(`status = 'cancelled'`))
}

func TestUnfinishedSelectsPendingAndRunningJobs(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ids := r.EnqueueMany("t", 3, nil)
	r.Claimed(ids[0])
	r.Ended(ids[2], rebase.StatusFailed)
	require.Equal(t, ids[:2], r.Listed(rebase.Filter{Unfinished: true}))
	require.ErrorContains(t, second(r.Q.Redrive(t.Context(), rebase.Filter{Unfinished: true}, 0)), "Unfinished")
	require.NoError(t, second(r.Q.DeleteAll(t.Context(), rebase.Filter{Unfinished: true})))
	require.Equal(t, []int64{ids[0], ids[2]}, r.Listed(rebase.Filter{}))
}
