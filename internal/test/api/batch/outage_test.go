package batch_test

// Guarantees 4 and 7 for batches, with a server that fails and behind a pooler.

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

const doneOnce = `status = 'succeeded' and attempts = 1 and ` + effectsOfJob + ` = 1`

func TestACrashOfTheServerCostsABatchNoAttemptAndDoublesNoEffect(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, committed := range map[string]bool{"before the commit": false, "after the commit": true} {
		t.Run(name, func(t *testing.T) {
			r, server := harness.Private(t)
			f := &fixture{Rig: r}
			f.Effects()
			f.enqueue(100, func(int) *rebase.EnqueueOptions { return &rebase.EnqueueOptions{MaxAttempts: 1} })
			completed, crashed, returned := make(chan struct{}), make(chan struct{}), make(chan struct{})
			f.Start(f.worker(nil, nil, func(ctx context.Context, b batch) error {
				if len(f.sizes()) > 1 {
					return f.complete(ctx, b)
				}
				defer close(returned)
				return pgx.BeginFunc(ctx, f.Pool, func(tx pgx.Tx) error {
					err := completeIn(ctx, tx, b)
					if err == nil && committed { // the function then gets an error, as if the reply had been lost
						_, err = tx.Exec(ctx, `commit`)
					}
					close(completed)
					<-crashed
					return err
				})
			}))
			harness.Await(t, completed)
			require.NoError(t, server.Stop("immediate"))
			close(crashed)
			harness.Await(t, returned)
			require.NoError(t, server.Restart("immediate"))
			f.Pool.Reset()
			f.Back()
			f.await(unfinished, 0)
			require.Equal(t, 100, f.Count(doneOnce))
			require.Equal(t, committed, f.Count(`runs = 1`) == 100)
		})
	}
}

func TestBatchesWorkBehindPgBouncer(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, mode := range []string{"exec", "simple_protocol"} {
		t.Run(mode, func(t *testing.T) {
			direct := setUp(t, 1000)
			direct.Effects()
			pool, err := pgxpool.New(t.Context(), pgtest.Pooler(t, direct.Pool).URL+"&default_query_exec_mode="+mode)
			require.NoError(t, err)
			t.Cleanup(pool.Close)
			f := &fixture{Rig: harness.NewRigOn(t, pool)}
			f.Start(f.worker(&rebase.WorkerOptions{ListenURL: pgtest.URL(t, direct.Pool)}, nil, func(ctx context.Context, b batch) error {
				for _, j := range b {
					j.Err = j.Job.SetResult(j.Payload)
					if isBad(j.Payload) {
						j.Err = rebase.Permanent(harness.ErrBoom)
					}
				}
				return f.complete(ctx, b)
			}))
			direct.await(unfinished, 0)
			require.Equal(t, 990, direct.Count(doneOnce+` and payload = (select result from rebase.details d where d.id = jobs.id)`))
			require.Equal(t, 10, direct.Count(`status = 'failed' and `+effectsOfJob+` = 0`))
		})
	}
}
