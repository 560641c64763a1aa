package journal_test

// Guarantee 20: what a parent gets from its child, and what a redrive of the family repairs.

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// refundsFailure is a parent that takes its child's result for an R.
func refundsFailure[R any](refunds *int) flowHandler {
	return func(ctx context.Context, job *rebase.Job, n int) (int, error) {
		_, err := rebase.Workflow[int, R](double).Call(ctx, job, "twice", n, nil)
		if _, failed := errors.AsType[*rebase.StepError](err); failed {
			*refunds++
			return 0, nil
		}
		return n, err
	}
}

func TestAChildThatHasSucceededIsNotFailedBecauseOfTheTypeOfItsResult(t *testing.T) {
	t.Parallel()
	var refunds int
	for name, c := range map[string]struct {
		child rebase.Handler
		fits  flowHandler
		want  string
	}{
		"another type": {func(_ context.Context, job *rebase.Job) error { return job.SetResult("r-1") }, refundsFailure[string](&refunds), "is not a int"},
		"no result":    {func(context.Context, *rebase.Job) error { return nil }, refundsFailure[struct{}](&refunds), "without a result"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFamily(t, refundsFailure[int](&refunds))
			f.runParent(rebase.StatusPending)
			f.Once(string(double), nil, c.child)
			require.Contains(t, f.runParent(rebase.StatusPending).LastError, c.want)
			f.h = c.fits
			f.Exec(`update rebase.jobs set run_at = now() where id = $1`, f.id)
			f.requireResult(21)
			require.Zero(t, refunds)
		})
	}
}

func TestAParentStoresTheFieldsOfAResultThatItDoesNotKnow(t *testing.T) {
	f := newFamily(t, func(ctx context.Context, job *rebase.Job, n int) (int, error) {
		_, err := rebase.Workflow[int, struct{ Old int }](double).Call(ctx, job, "twice", n, nil)
		return n, err
	})
	f.runParent(rebase.StatusPending)
	f.Once(string(double), nil, func(_ context.Context, job *rebase.Job) error {
		return job.SetResult(map[string]int{"New": 2, "Old": 1})
	})
	f.requireResult(21)
	require.Equal(t, `{"New":2,"Old":1}`, harness.Ask[string](f.Rig, `select value::text from rebase.steps where name = 'result of twice'`))
}
