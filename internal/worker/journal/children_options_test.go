package journal_test

// Guarantee 20: the options and limits of Start, and the calls of Await that are refused.

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestEachChildGetsTheOptionsAndStartDoesNotChangeThem(t *testing.T) {
	at := time.Now().Add(time.Hour).Truncate(time.Second)
	opts := &rebase.EnqueueOptions{Lane: "a", Meta: map[string]string{"tenant": "7"}, MaxAttempts: 5, RunAt: at}
	f := newFamily(t, func(ctx context.Context, job *rebase.Job, n int) (int, error) {
		traced := bridge.WithChildMeta(ctx, func(context.Context) map[string]string {
			return map[string]string{"tenant": "0", "trace": "1"}
		})
		if _, err := double.Start(traced, job, "first", n, opts); err != nil {
			return 0, err
		}
		return double.Call(ctx, job, "second", n, opts)
	})
	f.runParent(rebase.StatusPending)
	require.Len(t, f.children(), 2)
	for i, meta := range []map[string]string{{"tenant": "7", "trace": "1"}, {"tenant": "7"}} {
		child := f.Job(f.children()[i])
		require.Equal(t, meta, child.Meta)
		require.Equal(t, "a", child.Lane)
		require.Equal(t, 5, child.MaxAttempts)
		require.True(t, at.Equal(child.RunAt), child.RunAt)
	}
}

func TestAChildOfStartCanHaveChildrenAsAnOption(t *testing.T) {
	pgtest.InCheck(t)
	f := newFamily(t, func(ctx context.Context, job *rebase.Job, n int) (int, error) {
		return double.Call(ctx, job, "twice", n, harness.Above(rebase.Item{Task: "part"}))
	})
	f.runParent(rebase.StatusPending)
	require.True(t, f.Job(f.children()[0]).Parked())
	require.Equal(t, 1, f.Once("part", nil, harness.Succeed))
	f.work(double, doubles)
	f.requireResult(42)
}

func TestTheOutcomeOfAChildWithTheLongestNameCanBeStored(t *testing.T) {
	pgtest.InCheck(t)
	f := newFamily(t, func(ctx context.Context, job *rebase.Job, n int) (int, error) {
		return double.Call(ctx, job, strings.Repeat("x", 245), n, nil)
	})
	f.runParent(rebase.StatusPending)
	f.work(double, doubles)
	f.requireResult(42)
}

func TestEachAwaitOfAFailedChildGetsTheFailureInEachRun(t *testing.T) {
	pgtest.InCheck(t)
	var messages []string
	f := newFamily(t, func(ctx context.Context, job *rebase.Job, n int) (int, error) {
		child, err := double.Start(ctx, job, "twice", n, nil)
		if err != nil {
			return 0, err
		}
		for range 2 {
			_, failed, err := child.Await(ctx, job)
			if failed == nil {
				return 0, err
			}
			messages = append(messages, failed.Message)
		}
		return n, second(job.Select(ctx, "next", time.Hour, paused))
	})
	f.runParent(rebase.StatusPending)
	f.work(double, failsForGood)
	f.runParent(rebase.StatusPending)
	require.NoError(t, f.Q.Delete(t.Context(), f.children()[0]))
	f.send("paused", nil)
	f.requireResult(21)
	require.Len(t, messages, 4)
	for _, message := range messages {
		require.Contains(t, message, "failed for good: boom")
	}
}

func TestAChildOfAnEarlierRunIsRefused(t *testing.T) {
	pgtest.InCheck(t)
	var kept rebase.Child[int]
	var errs []error
	f := newFamily(t, func(ctx context.Context, job *rebase.Job, n int) (_ int, err error) {
		if job.Runs == 1 {
			kept, err = double.Start(ctx, job, "twice", n, nil)
			return 0, errors.Join(err, rebase.Snooze(time.Hour))
		}
		_, _, err = kept.Await(ctx, job)
		errs = append(errs, err, second(job.Select(ctx, "first", 0, kept)))
		return n, nil
	})
	f.runParent(rebase.StatusPending)
	f.Exec(`update rebase.jobs set run_at = now() where id = $1`, f.id)
	f.work(parentFlow, f.h)
	require.Len(t, errs, 2)
	for _, err := range errs {
		require.ErrorContains(t, err, "is not a result of Start in this run")
	}
}

func TestAStepCannotAwaitAChild(t *testing.T) {
	f := newFamily(t, func(ctx context.Context, job *rebase.Job, n int) (int, error) {
		child, err := double.Start(ctx, job, "twice", n, nil)
		if err != nil {
			return 0, err
		}
		return rebase.Step(ctx, job, "outer", func(ctx context.Context) (int, error) {
			n, _, err := child.Await(ctx, job)
			return n, err
		})
	})
	require.Contains(t, f.runParent(rebase.StatusFailed).LastError, `a wait must not be inside the step "outer"`)
}

func TestChildrenAndSelectNeedARunningJob(t *testing.T) {
	t.Parallel()
	ctx, job := t.Context(), new(rebase.Job)
	_, _, err := rebase.Child[int]{}.Await(ctx, job)
	require.ErrorContains(t, err, "Await")
	require.ErrorContains(t, second(double.Call(ctx, job, "twice", 1, nil)), "Start")
	require.ErrorContains(t, second(job.Select(ctx, "first", 0, paused)), "Select")
}
