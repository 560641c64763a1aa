package sqltest_test

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// Guarantee 7. A job is cancelled during the first call, which must therefore commit nothing.
func TestCompleteTxOfABatchWithSQLIsOneCommitWithTheEffects(t *testing.T) {
	t.Parallel()
	const index rebase.Task[int] = "index"
	each(t, func(t *testing.T, pool *pgxpool.Pool, q *rebase.Queue, begin func() (rebase.SQLTx, func() error, func() error)) {
		_, err := pool.Exec(t.Context(), `create table effect (n int); select rebase.enqueue('index', to_jsonb(n)) from generate_series(1, 20) n`)
		require.NoError(t, err)
		w := rebase.NewWorker(q, nil)
		index.HandleBatch(w, func(ctx context.Context, b rebase.Batch[int]) error {
			if b[0].Job.Runs == 1 {
				if _, err := pool.Exec(ctx, `select rebase.cancel(id) from rebase.jobs where payload = '7'`); err != nil {
					return err
				}
			}
			for _, j := range b {
				j.Err = j.Job.SetResult(j.Payload)
			}
			tx, commit, rollback := begin()
			_, err := rebase.SQL(tx).Exec(ctx, `insert into effect select unnest($1::int[])`, harness.Payloads(b))
			if err = errors.Join(err, b.CompleteTx(ctx, rebase.SQL(wrapped{tx}))); err != nil {
				return errors.Join(err, rollback())
			}
			return commit()
		}, nil)
		for count(t, pool, "finished_at is null") > 0 {
			_, err = w.RunOnce(t.Context())
			require.NoError(t, err)
			require.Zero(t, count(t, pool, "runs > 2"))
		}
		const effects = `(select count(*) from effect where n = payload::int)`
		require.Equal(t, 19, count(t, pool, `status = 'succeeded' and attempts = 1 and `+effects+` = 1
			and payload = (select result from rebase.details d where d.id = jobs.id)`))
		require.Equal(t, 1, count(t, pool, `status = 'cancelled' and `+effects+` = 0`))
	})
}
