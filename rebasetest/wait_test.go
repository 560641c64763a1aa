package rebasetest_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/rebasetest"
)

const approved rebase.Signal[string] = "approved"

func TestAJobRunsFromWaitToWait(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"pgx", "database/sql"} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			if driver != "pgx" {
				db := stdlib.OpenDBFromPool(b.pool)
				defer db.Close()
				tx, err := db.BeginTx(t.Context(), nil)
				require.NoError(t, err)
				defer tx.Rollback()
				b.tx = rebase.SQL(tx)
			}
			id := b.mail("ada", nil)
			var seen []string
			w := b.worker(func(ctx context.Context, job *rebase.Job, _ mail) error {
				seen = nil
				_, err := rebase.StepTx(ctx, job, "resize", func(ctx context.Context, tx pgx.Tx) (rebase.Enqueued, error) {
					return resize.EnqueueTx(ctx, b.queue, tx, 1, &rebase.EnqueueOptions{Parent: job.ID})
				})
				err = errors.Join(err, job.Saved(new(int)), job.AwaitChildren(ctx), job.Sleep(ctx, "nap", 72*time.Hour))
				for i := 0; i < 2 && err == nil; i++ {
					var by string
					var ok bool
					by, ok, err = approved.Await(ctx, job, 0)
					seen = append(seen, fmt.Sprint(by, " ", ok))
				}
				return err
			}, nil)
			resize.Handle(w, func(context.Context, *rebase.Job, int) error { return nil }, nil)
			work := func(outcome rebase.EventKind, awaits string) *rebasetest.Result {
				t.Helper()
				result := rebasetest.WorkOne(t, b.tx, w, sendMail)
				require.Equal(t, []any{outcome, awaits}, []any{result.Outcome, result.Awaits}, "%v", result.Err)
				return result
			}

			job := work(rebase.EventSnoozed, "").Job
			require.Contains(t, b.failure(func(t rebasetest.TB) { rebasetest.SkipWait(t, b.tx, job) }), "does not wait in a Sleep or an Await")
			rebasetest.WorkOne(t, b.tx, w, resize)
			require.InDelta(t, 72, work(rebase.EventSnoozed, "nap").Delay.Hours(), 0.1)
			require.Equal(t, "nap", rebasetest.WorkJob(t, b.tx, w, job).Awaits, "the deadline is stored")
			rebasetest.SkipWait(t, b.tx, job)
			work(rebase.EventSnoozed, "approved")
			require.NoError(t, approved.SendTx(t.Context(), b.queue, b.tx, id, "ann"))
			work(rebase.EventSnoozed, "approved")
			rebasetest.SkipWait(t, b.tx, job)
			work(rebase.EventSucceeded, "")
			require.Equal(t, []string{"ann true", " false"}, seen)
			require.Len(t, rebasetest.Enqueued(t, b.tx, resize), 1)
			require.Zero(t, query[int](b, b.pool, `select count(*) from rebase.steps`), "nothing was committed")
		})
	}
}

func TestStepsOfSeveralGoroutinesShareTheTransaction(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.mail("ada", nil)
	w := b.worker(func(ctx context.Context, job *rebase.Job, _ mail) error {
		var all sync.WaitGroup
		errs := make([]error, 4)
		for i := range errs {
			all.Go(func() {
				_, errs[i] = rebase.StepTx(ctx, job, fmt.Sprint("outer ", i), func(ctx context.Context, _ pgx.Tx) (int, error) {
					return rebase.Step(ctx, job, fmt.Sprint("inner ", i), func(context.Context) (int, error) { return i, nil })
				})
			})
		}
		all.Wait()
		return errors.Join(errs...)
	}, nil)
	require.NoError(t, rebasetest.WorkOne(t, b.tx, w, sendMail).Err)
	require.Equal(t, 8, query[int](b, b.tx, `select count(*) from rebase.steps`))
}
