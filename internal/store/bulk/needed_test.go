package bulk_test

// Guarantee 2: no deletion turns the success of a child into a failure.

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// fanOut returns a parent whose children have succeeded. In the order of the tasks, the children come first.
func fanOut(r *harness.Rig, children int) int64 {
	parent := r.Enqueue("report", harness.Above(slices.Repeat([]rebase.Item{{Task: "part"}}, children)...))
	r.Exec(`update rebase.jobs set status = 'succeeded', finished_at = now() where task = 'part' and finished_at is null`)
	r.PassAll()
	return parent
}

func TestAParentGetsTheResultOfAChildThatAnOperatorTriedToDelete(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const pay rebase.Workflow[int, int] = "pay"
	const approved rebase.Signal[bool] = "approved"
	r := harness.NewRig(t)
	order := func(ctx context.Context, job *rebase.Job) error {
		child, err := pay.Start(ctx, job, "pay", 1, nil)
		if err != nil {
			return err
		}
		if _, _, err := approved.Await(ctx, job, 0); err != nil {
			return err
		}
		_, failed, err := child.Await(ctx, job)
		if failed != nil {
			return rebase.Permanent(failed)
		}
		return err
	}
	parent := r.Enqueue("order", nil)
	r.Once("order", nil, order)
	r.Once("pay", nil, func(_ context.Context, job *rebase.Job) error { return job.SetResult(7) })
	child := r.Listed(rebase.Filter{Parent: parent})[0]
	r.Ended(r.Enqueue("pay", nil), rebase.StatusSucceeded)

	err := r.Q.Delete(t.Context(), child)
	require.ErrorAs(t, err, new(*rebase.StateError))
	require.ErrorContains(t, err, fmt.Sprintf("its parent, job %d,", parent))
	n, err := r.Q.DeleteAll(t.Context(), rebase.Filter{Task: "pay", Status: rebase.StatusSucceeded})
	require.NoError(t, err)
	require.Equal(t, 1, n, "the job without a parent")
	require.Len(t, r.Log.Matching("WARN", "DeleteAll has left"), 1)

	require.NoError(t, approved.Send(t.Context(), r.Q, parent, true))
	r.Once("order", nil, order)
	require.Equal(t, 1, r.Count(`task = 'order' and status = 'succeeded'`))
	require.NoError(t, r.Q.Delete(t.Context(), child))
}

func TestOnlyASuccessStaysAndOnlyForAParentThatCanStillRun(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	statuses := []rebase.Status{rebase.StatusPending, rebase.StatusSucceeded, rebase.StatusFailed, rebase.StatusCancelled}
	for _, ofParent := range statuses {
		for _, ofChild := range statuses {
			parent := r.Enqueue("report", harness.Above(rebase.Item{Task: "part"}, rebase.Item{Task: "part"}))
			children := r.Listed(rebase.Filter{Parent: parent})
			for id, status := range map[int64]rebase.Status{parent: ofParent, children[0]: ofChild, children[1]: ofChild} {
				if status != rebase.StatusPending {
					r.Ended(id, status)
				}
			}
			stays := ofChild == rebase.StatusSucceeded && ofParent != rebase.StatusSucceeded
			require.Equal(t, stays, r.Q.Delete(t.Context(), children[0]) != nil, "%s child of a %s parent", ofChild, ofParent)
			n, err := r.Q.DeleteAll(t.Context(), rebase.Filter{IDs: rebase.IDs(children[1])})
			require.NoError(t, err)
			require.Equal(t, stays, n == 0, "%s child of a %s parent", ofChild, ofParent)
		}
	}
}

func TestDeleteAllDeletesSucceededChildrenWithTheirParent(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	for _, children := range []int{1, 600} {
		for _, byFamily := range []bool{false, true} {
			f := rebase.Filter{Family: fanOut(r, children)}
			if !byFamily {
				f = rebase.Filter{IDs: rebase.IDs(r.Listed(f)...)}
			}
			require.NoError(t, second(r.Q.DeleteAll(t.Context(), f)))
			require.Zero(t, r.Jobs())
		}
	}
	require.Empty(t, r.Log.Matching("WARN", "DeleteAll"))
}

func TestSucceededChildrenStayWithASelectedParentThatStays(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	parent := fanOut(r, 3)
	all := rebase.Filter{IDs: rebase.IDs(r.Listed(rebase.Filter{})...)}
	release := r.Hold(parent)
	require.NoError(t, second(r.Q.DeleteAll(t.Context(), all)))
	require.Equal(t, 4, r.Jobs(), "the parent is locked")
	release()
	r.Claimed(parent)
	require.NoError(t, second(r.Q.DeleteAll(t.Context(), all)))
	require.Equal(t, 4, r.Jobs(), "the parent is running")
}

func TestNeededChildrenDoNotUseUpTheLimitOfDeleteAll(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	parent := fanOut(r, 5)
	r.Ended(fanOut(r, 3), rebase.StatusSucceeded)
	n, err := r.Q.DeleteAll(t.Context(), rebase.Filter{Task: "part", Limit: 2})
	require.NoError(t, err)
	require.Equal(t, 2, n)
	require.Len(t, r.Listed(rebase.Filter{Parent: parent}), 5)
}

// An endless job must remove the children of its earlier rounds.
func TestOnlyItsOwnHandlerDeletesTheChildrenOfARunningParent(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	child := rebase.Item{Task: "child"}
	parent := r.Enqueue("parent", harness.Above(child, child))
	children := r.Listed(rebase.Filter{Parent: parent})
	var outside, one, all error
	var deleted int
	r.Drain(map[string]rebase.Handler{"child": harness.Succeed, "parent": func(ctx context.Context, job *rebase.Job) error {
		outside = r.Q.Delete(t.Context(), children[0])
		one = r.Q.Delete(ctx, children[0])
		deleted, all = r.Q.DeleteAll(ctx, rebase.Filter{Parent: job.ID})
		return nil
	}})
	require.ErrorAs(t, outside, new(*rebase.StateError))
	require.NoError(t, one)
	require.NoError(t, all)
	require.Equal(t, 1, deleted)
	require.Equal(t, 1, r.Jobs())
}

func TestAHandlerCannotDeleteTheChildrenOfAWaitingJobOfItsTask(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	waiting := fanOut(r, 1)
	r.Exec(`update rebase.jobs set run_at = now() + interval '1 hour' where id = $1`, waiting)
	child := r.Listed(rebase.Filter{Parent: waiting})[0]
	r.Enqueue("report", nil)
	var one, all error
	require.Equal(t, 1, r.Once("report", nil, func(ctx context.Context, _ *rebase.Job) error {
		one = r.Q.Delete(ctx, child)
		_, all = r.Q.DeleteAll(ctx, rebase.Filter{Task: "part"})
		return nil
	}))
	require.ErrorAs(t, one, new(*rebase.StateError))
	require.NoError(t, all)
	require.Equal(t, 1, r.Count(`task = 'part'`))
}
