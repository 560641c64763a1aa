package journal_test

// Guarantee 20: what a parent gets from its child, and what a redrive of the family repairs.

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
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
	pgtest.InCheck(t)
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
	pgtest.InCheck(t)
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

// collectsFailures awaits three children, calls between after each failure, and returns all failures.
func collectsFailures(between func(context.Context, *rebase.Job) error) flowHandler {
	return func(ctx context.Context, job *rebase.Job, _ int) (sum int, err error) {
		var children []rebase.Child[int]
		for i := range 3 {
			child, err := double.Start(ctx, job, fmt.Sprint("child ", i), i+1, &rebase.EnqueueOptions{Delay: time.Duration(i) * time.Hour})
			if err != nil {
				return 0, err
			}
			children = append(children, child)
		}
		var failures []error
		for _, child := range children {
			n, failed, err := child.Await(ctx, job)
			if failed != nil {
				failures = append(failures, failed)
				err = between(ctx, job)
			}
			if err != nil {
				return 0, err
			}
			sum += n
		}
		return sum, errors.Join(failures...)
	}
}

// failFirstChild lets the first child fail, and the others succeed after the parent has waited for them.
func (f *family) failFirstChild() {
	f.T.Helper()
	f.runParent(rebase.StatusPending)
	f.work(double, failsForGood)
	f.runParent(rebase.StatusPending)
	f.Exec(`update rebase.jobs set run_at = now() where task = 'double' and status = 'pending'`)
	f.work(double, doubles)
	f.runParent(rebase.StatusFailed)
}

func (f *family) redrive() {
	f.T.Helper()
	_, err := f.Q.Redrive(f.T.Context(), rebase.Filter{Family: f.id}, 0)
	require.NoError(f.T, err)
	f.work(double, doubles)
}

func TestARedriveRepairsAParentThatHasOnlyAwaitedItsOtherChildren(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, sql := range map[string]string{
		"marked starts":            `select`,
		"starts of an old release": `update rebase.steps set children = null where kind = 'step'`,
	} {
		t.Run(name, func(t *testing.T) {
			f := newFamily(t, collectsFailures(func(context.Context, *rebase.Job) error { return nil }))
			f.failFirstChild()
			f.Exec(sql)
			f.redrive()
			f.requireResult(12)
		})
	}
}

func TestARedriveKeepsAFailureAfterAnyOtherStepOrWait(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, react := range map[string]func(context.Context, *rebase.Job) error{
		"a refund": func(ctx context.Context, job *rebase.Job) error {
			return second(rebase.Step(ctx, job, "refund", returning(1)))
		},
		"a step that is named like an outcome": func(ctx context.Context, job *rebase.Job) error {
			return second(rebase.Step(ctx, job, "result of the refund", returning(1)))
		},
		"a sleep": func(ctx context.Context, job *rebase.Job) error { return job.Sleep(ctx, "pause", 0) },
	} {
		for _, marks := range []bool{true, false} {
			t.Run(fmt.Sprint(name, ", kept: ", marks), func(t *testing.T) {
				f := newFamily(t, collectsFailures(react))
				f.failFirstChild()
				require.Equal(t, 1, harness.Ask[int](f.Rig, `select count(*) from rebase.steps where kept`))
				f.Exec(`update rebase.steps set kept = null where not $1`, marks)
				f.redrive()
				f.runParent(rebase.StatusFailed)
			})
		}
	}
}

func TestAFailureCanBeForgottenWithoutTheOutcomesOfLaterChildren(t *testing.T) {
	pgtest.InCheck(t)
	f := newFamily(t, collectsFailures(func(ctx context.Context, job *rebase.Job) error {
		return second(rebase.Step(ctx, job, "note", returning(1)))
	}))
	f.failFirstChild()
	err := f.Q.Edit(t.Context(), f.id, rebase.Edit{ForgetSteps: []string{"result of child 0"}})
	require.ErrorContains(t, err, `later steps ["note"]`)
	require.NoError(t, f.Q.Edit(t.Context(), f.id, rebase.Edit{ForgetSteps: []string{"result of child 0", "note"}}))
	f.redrive()
	f.requireResult(12)
}

func TestTheCauseOfAFailureComesFirstAndWholeThroughThreeLevels(t *testing.T) {
	pgtest.InCheck(t)
	cause := "the courier is down\n" + strings.Repeat("x", 1000)
	f := newFamily(t, func(ctx context.Context, job *rebase.Job, n int) (int, error) {
		if n == 18 {
			return 0, rebase.Permanent(errors.New(cause))
		}
		return parentFlow.Call(ctx, job, "deeper", n-1, nil)
	})
	job := f.runParent(rebase.StatusFailed)
	require.Regexp(t, `^`+cause+`( \(step "result of deeper": job \d+ failed for good\)){3}$`, job.LastError)
	_, err := parentFlow.Result(job)
	require.IsType(t, new(rebase.StateError), err)
	require.ErrorContains(t, err, "is failed: the courier is down")
}

func TestAWorkflowIsEnqueuedInTheCallersTransactionWithItsOptions(t *testing.T) {
	f := newFamily(t, nil)
	tx := f.Begin(pgx.TxOptions{})
	id := harness.One(t)(double.EnqueueTx(t.Context(), f.Q, tx, 7, &rebase.EnqueueOptions{Lane: "a"}))
	require.Zero(t, f.Count(`id = $1`, id))
	require.NoError(t, tx.Commit(t.Context()))
	harness.One(t)(double.Enqueue(t.Context(), f.Q, 7, &rebase.EnqueueOptions{Lane: "a"}))
	require.Equal(t, 2, f.Count(`task = 'double' and payload = '7' and lane = 'a'`))
}

func TestANewChildDoesNotGetTheResultOfTheOldOne(t *testing.T) {
	pgtest.InCheck(t)
	f := newFamily(t, func(ctx context.Context, job *rebase.Job, n int) (int, error) {
		first, err := double.Call(ctx, job, "a", n, nil)
		if err != nil {
			return 0, err
		}
		second, err := double.Call(ctx, job, "b", 10*n, nil)
		return first + second, err
	})
	f.runParent(rebase.StatusPending)
	f.work(double, doubles)
	f.runParent(rebase.StatusPending)
	require.NoError(t, f.Q.Edit(t.Context(), f.id, rebase.Edit{Payload: 1, ForgetSteps: []string{"a", "b"}}))
	for range 2 {
		f.runParent(rebase.StatusPending)
		f.work(double, doubles)
	}
	f.requireResult(22)
}

func TestAForgottenStepLeavesAStepThatIsOnlyNamedLikeItsOutcome(t *testing.T) {
	f := newFamily(t, func(ctx context.Context, job *rebase.Job, _ int) (int, error) {
		_, quoteErr := rebase.Step(ctx, job, "quote", returning(1))
		_, mailErr := rebase.Step(ctx, job, "result of quote", returning(1))
		return 0, errors.Join(quoteErr, mailErr, rebase.Permanent(harness.ErrBoom))
	})
	f.runParent(rebase.StatusFailed)
	require.NoError(t, f.Q.Edit(t.Context(), f.id, rebase.Edit{ForgetSteps: []string{"quote"}}))
	require.Equal(t, []string{"result of quote"}, harness.List[string](f.Rig, `select name from rebase.steps`))
}

func TestAnEditForgetsOnlyTheOutcomesOfTheChildrenThatItNames(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	h := inOrder(r.awaiting(0, 1), sleeping("pause"))
	r.run(h, pending)
	r.runChildren(doubles)
	r.run(h, pending, 0, false, 2, false)
	names := []string{"child 1", "child 0"}
	require.NoError(t, r.Q.Edit(t.Context(), r.id, rebase.Edit{ForgetSteps: names[:1]}))
	require.ElementsMatch(t, []string{"child 0", "result of child 0"},
		harness.List[string](r.Rig, `select name from rebase.steps where kind = 'step'`))
	require.Equal(t, "child 0", names[1], "the caller's slice is unchanged")
}
