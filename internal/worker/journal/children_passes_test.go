package journal_test

// Guarantee 20: a pass changes only some children of ended parents, and later passes change all others.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// smallPasses runs passes that each change at most 11 children.
func (f *family) smallPasses(n int) {
	for range n {
		f.Exec(`select rebase.pass(50, '{}', 0, true)`)
	}
}

// No child is locked, because the nudge for a locked child would also continue the cancellation.
func TestLaterPassesCancelTheRemainingChildrenOfAllParents(t *testing.T) {
	pgtest.InCheck(t)
	const children = 15
	f := newFamily(t, startsAndReturns(children, rebase.Snooze(time.Hour)))
	other := harness.One(t)(parentFlow.Enqueue(t.Context(), f.Q, 21, nil))
	f.runParent(rebase.StatusPending)
	require.NoError(t, f.Q.Cancel(t.Context(), f.id, ""))
	require.NoError(t, f.Q.Cancel(t.Context(), other, ""))
	f.smallPasses(5)
	require.Equal(t, 2*children, f.Count(`task = 'double' and status = 'cancelled'`))
}

func TestLaterPassesFreeTheRemainingChildrenOfAParentThatHasSucceeded(t *testing.T) {
	const children = 15
	f := newFamily(t, startsAndReturns(children, rebase.Snooze(time.Hour)))
	f.runParent(rebase.StatusPending)
	require.NoError(t, f.Q.MarkSucceeded(t.Context(), f.id, ""))
	f.smallPasses(2)
	require.NoError(t, f.Q.Delete(t.Context(), f.id))
	f.PassAll()
	require.Equal(t, children, f.Count(`status = 'pending'`))
}

func TestAPassDoesNotWaitForTheLockedDetailsOfAChild(t *testing.T) {
	f := newFamily(t, startsAndReturns(2, rebase.Snooze(time.Hour)))
	f.runParent(rebase.StatusPending)
	require.NoError(t, f.Q.MarkSucceeded(t.Context(), f.id, ""))
	lock, err := f.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = lock.Rollback(t.Context()) }()
	require.NoError(t, second(lock.Exec(t.Context(), `select from rebase.details where id = $1 for update`, f.children()[0])))
	const boundSQL = `select count(*) from rebase.details where started`
	f.Exec(`set local lock_timeout = '20s'; select rebase.pass(50, '{}', 0, true)`)
	require.Equal(t, 1, harness.Ask[int](f.Rig, boundSQL))
	require.NoError(t, lock.Rollback(t.Context()))
	f.PassAll()
	require.Zero(t, harness.Ask[int](f.Rig, boundSQL))
}

// A retry can commit after the pass has chosen the parent.
func TestAPassKeepsTheChildrenOfAParentThatWasJustRetried(t *testing.T) {
	f := newFamily(t, callsDouble)
	f.runParent(rebase.StatusPending)
	f.Exec(`select rebase.end_children(array[$1::bigint], 50, 0)`, f.id)
	require.Equal(t, rebase.StatusPending, f.Status(f.children()[0]))
}
