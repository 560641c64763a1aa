package rebasetest_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

func TestJobFromReturnsTheJobOfEachContextOfAHandler(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, inWorker := range []bool{true, false} {
		b := newBench(t)
		b.mail("secret", nil)
		b.mail("secret", nil)
		kept := map[*rebase.Job]context.Context{}
		middleware := func(next rebase.Handler) rebase.Handler {
			return func(ctx context.Context, job *rebase.Job) error {
				assert.Same(t, job, rebase.JobFrom(ctx))
				assert.Regexp(t, `^\S.*\.WithJob$`, fmt.Sprint(ctx))
				return next(ctx, job)
			}
		}
		w := b.worker(func(ctx context.Context, job *rebase.Job, _ mail) error {
			derived, cancel := context.WithTimeout(ctx, time.Hour)
			defer cancel()
			assert.Same(t, job, rebase.JobFrom(derived))
			kept[job] = context.WithoutCancel(derived)
			step := func(ctx context.Context) (int, error) {
				assert.Same(t, job, rebase.JobFrom(ctx))
				return 0, nil
			}
			if _, err := rebase.Step(ctx, job, "step", step); err != nil {
				return err
			}
			_, err := rebase.StepTx(ctx, job, "tx", func(ctx context.Context, _ pgx.Tx) (int, error) { return step(ctx) })
			return err
		}, &rebase.WorkerOptions{Concurrency: 1, Middleware: []rebase.Middleware{middleware}})
		if inWorker {
			require.NoError(t, b.tx.Commit(t.Context()))
			_, err := w.RunOnce(t.Context())
			require.NoError(t, err)
		} else {
			rebasetest.WorkAll(t, b.tx, w)
		}
		require.Len(t, kept, 2)
		for job, ctx := range kept {
			require.Same(t, job, rebase.JobFrom(ctx))
		}
	}
	require.Nil(t, rebase.JobFrom(t.Context()))
}
