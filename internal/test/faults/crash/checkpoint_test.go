//go:build unix

package crash

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/child"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

const load rebase.Task[int] = "load"

const batch = 500

// serveImports imports rows. Each batch commits with a checkpoint.
func serveImports(ctx context.Context, url string) error {
	pool, err := child.NewPool(ctx, url, "import", 4)
	if err != nil {
		return err
	}
	defer pool.Close()
	worker := rebase.NewWorker(rebase.New(pool, nil), &rebase.WorkerOptions{VisibilityTimeout: 3 * time.Second, NoLockFile: true})
	load.Handle(worker, func(ctx context.Context, job *rebase.Job, rows int) error {
		done := 0
		if err := job.Saved(&done); err != nil {
			return err
		}
		for ; done < rows; done += batch {
			err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
				_, err := tx.Exec(ctx, `insert into rows select i, $3 from generate_series($1::int + 1, $1::int + $2::int) i`, done, batch, job.Runs)
				if err != nil {
					return err
				}
				return job.SaveTx(ctx, tx, done+batch)
			})
			if err != nil {
				return err
			}
			if err := child.Pause(ctx, 5*time.Millisecond); err != nil { // the source takes this long
				return err
			}
		}
		return nil
	}, nil)
	return worker.Run(ctx)
}

// The process is killed ten times while it imports 100,000 rows. Each row is written once, and each attempt begins where the last commit of
// the one before it has ended.
func TestAnImportWritesEachRowOnceAlthoughItsProcessIsKilled(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	pool := pgtest.New(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	_, err := pool.Exec(ctx, `create table rows (n int, run int)`)
	require.NoError(t, err)
	const rows, kills = 100_000, 10
	q := rebase.New(pool, nil)
	made, err := load.Enqueue(ctx, q, rows, &rebase.EnqueueOptions{MaxAttempts: 100})
	require.NoError(t, err)
	count := func() (n int) {
		require.NoError(t, pool.QueryRow(ctx, `select count(*) from rows`).Scan(&n))
		return n
	}
	start := func() *child.Process {
		p, err := child.Start("import", filepath.Join(t.TempDir(), "log"), WorkerConfig{URL: pgtest.URL(t, pool), Imports: true}, nil)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, p.Kill()) })
		return p
	}
	// until waits for rows. A job whose worker has died several times waits for longer and longer, which the test does not.
	until := func(n int) {
		for count() < n {
			_, err := q.RunNow(ctx, rebase.Filter{Task: string(load)})
			require.NoError(t, err)
			require.NoError(t, child.Pause(ctx, 20*time.Millisecond))
		}
	}
	for k := range kills {
		p := start()
		until((k + 1) * rows / (kills + 1))
		require.NoError(t, p.Kill())
	}
	start()
	until(rows)
	job, err := q.Wait(ctx, made.ID)
	require.NoError(t, err)
	require.Equal(t, rebase.StatusSucceeded, job.Status)
	var distinct, runs int
	require.NoError(t, pool.QueryRow(ctx, `select count(distinct n), count(distinct run) from rows`).Scan(&distinct, &runs))
	require.Equal(t, []int{rows, rows}, []int{count(), distinct})
	require.GreaterOrEqual(t, runs, kills)
}
