package journal_test

// Guarantee 20: the timeouts of Select, its choice among several events of one kind, and its later runs.

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// selectsOnce returns a handler that returns 1 after an event, and -1 after the timeout.
func selectsOnce(timeout time.Duration, cases ...rebase.Case) flowHandler {
	return func(ctx context.Context, job *rebase.Job, _ int) (int, error) {
		first, err := job.Select(ctx, "next", timeout, cases...)
		if first == nil {
			return -1, err
		}
		return 1, err
	}
}

// runEarly runs a waiting parent without an event, and requires its status.
func (f *family) runEarly(want rebase.Status) *rebase.Job {
	f.T.Helper()
	f.Exec(`update rebase.jobs set run_at = now() where id = $1`, f.id)
	return f.runParent(want)
}

func TestASelectWithoutATimeoutWaits(t *testing.T) {
	pgtest.InCheck(t)
	f := newFamily(t, selectsOnce(0, withdrawn))
	f.runParent(rebase.StatusPending)
	f.send("withdrawn", "")
	f.requireResult(1)
}

func TestASelectWithANegativeTimeoutTakesOnlyAnEarlierEvent(t *testing.T) {
	t.Parallel()
	for signal, want := range map[string]int{"withdrawn": 1, "other": -1} {
		t.Run(signal, func(t *testing.T) {
			f := newFamily(t, selectsOnce(-time.Hour, withdrawn))
			f.send(signal, "")
			f.requireResult(want)
		})
	}
}

func TestALaterRunOfAnOpenSelectKeepsItsDeadlineAndChangesItsCases(t *testing.T) {
	pgtest.InCheck(t)
	f := newFamily(t, selectsOnce(time.Hour, withdrawn))
	f.runParent(rebase.StatusPending)
	f.h = selectsOnce(24*time.Hour, withdrawn, paused)
	require.WithinDuration(t, time.Now().Add(time.Hour), f.runEarly(rebase.StatusPending).RunAt, 10*time.Minute)
	f.send("paused", nil)
	f.requireResult(1)
}

func TestEachSelectOfALoopGetsTheNextSignalOfAName(t *testing.T) {
	f, seen := newEventLoop(t, 2)
	for _, reason := range []string{"a", "b", "c"} {
		f.send("withdrawn", reason)
	}
	f.requireResult(21)
	require.Equal(t, []string{"withdrawn: a", "withdrawn: b"}, *seen)
}

func TestSelectChoosesTheChildThatHasEndedFirst(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	cancel := func(f *family, child int) { require.NoError(f.T, f.Q.Cancel(f.T.Context(), f.children()[child], "")) }
	for name, c := range map[string]struct {
		happen func(*family)
		want   int
	}{
		"the second child": {want: 1, happen: func(f *family) {
			cancel(f, 1)
			cancel(f, 0)
		}},
		"a deleted child precedes all others": {want: 1, happen: func(f *family) {
			cancel(f, 0)
			require.NoError(f.T, f.Q.Delete(f.T.Context(), f.children()[1]))
		}},
		"an end after the deadline is too late": {want: -1, happen: func(f *family) {
			f.Exec(`update rebase.steps set deadline = now() where kind = 'wait'`)
			cancel(f, 0)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFamily(t, func(ctx context.Context, job *rebase.Job, n int) (int, error) {
				a, errA := double.Start(ctx, job, "a", n, nil)
				b, errB := double.Start(ctx, job, "b", n, nil)
				first, err := job.Select(ctx, "first", time.Hour, a, b)
				return map[rebase.Case]int{a: 0, b: 1, nil: -1}[first], errors.Join(errA, errB, err)
			})
			f.runParent(rebase.StatusPending)
			c.happen(f)
			f.requireResult(c.want)
		})
	}
}

func TestIntoChangesOnlyTheChosenVariableAndReplacesItsWholeValue(t *testing.T) {
	const stock rebase.Signal[map[string]int] = "stock"
	reason, counts := "unchanged", map[string]int{"old": 1}
	f := newFamily(t, selectsOnce(time.Hour, withdrawn.Into(&reason), stock.Into(&counts)))
	f.send("stock", map[string]int{"new": 2})
	f.requireResult(1)
	require.Equal(t, "unchanged", reason)
	require.Equal(t, map[string]int{"new": 2}, counts)
}

func TestAStoredEventOfAnotherTypeStopsTheJobAndChangesNoVariable(t *testing.T) {
	pgtest.InCheck(t)
	f, seen := newEventLoop(t, 2)
	fitting := f.h
	f.send("withdrawn", "text")
	f.runParent(rebase.StatusPending)
	n := 7
	f.h = selectsOnce(time.Hour, rebase.Signal[int](withdrawn).Into(&n))
	require.Contains(t, f.runEarly(rebase.StatusPending).LastError, "its signal cannot be decoded")
	require.Equal(t, 7, n)
	f.h = fitting
	f.runEarly(rebase.StatusPending)
	require.Equal(t, []string{"withdrawn: text"}, *seen)
}
