package batch_test

// Batch.CompleteTx ends the jobs in the transaction of their effects.

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// complete writes the effect of each job without an Err, and ends these jobs in the same transaction.
func (f *fixture) complete(ctx context.Context, b batch) error {
	return pgx.BeginFunc(ctx, f.Pool, func(tx pgx.Tx) error { return completeIn(ctx, tx, b) })
}

func completeIn(ctx context.Context, tx pgx.Tx, b batch) error {
	if _, err := tx.Exec(ctx, `insert into effects select unnest($1::int[])`, harness.Payloads(b)); err != nil {
		return err
	}
	return b.CompleteTx(ctx, tx)
}

const effectsOfJob = `(select count(*) from effects e where e.job = payload::int)`

func TestCompleteTxEndsOnlyTheJobsWithoutAnErr(t *testing.T) {
	t.Parallel()
	f := setUp(t, 100)
	f.Effects()
	f.runOnce(f.worker(nil, nil, func(ctx context.Context, b batch) error {
		b[7].Err = rebase.Permanent(harness.ErrBoom)
		if err := f.complete(ctx, b); err != nil {
			return err
		}
		return harness.ErrBoom // the commit has decided
	}))
	require.Equal(t, 99, f.Count(`status = 'succeeded' and attempts = 1 and `+effectsOfJob+` = 1`))
	require.Equal(t, 1, f.Count(`status = 'failed' and `+effectsOfJob+` = 0`))
}

func TestACancelledJobCostsTheOthersNoAttemptAndHasNoEffect(t *testing.T) {
	t.Parallel()
	for _, noticed := range []bool{false, true} {
		t.Run(fmt.Sprint("noticed by the worker: ", noticed), func(t *testing.T) {
			t.Parallel()
			f := setUp(t, 100)
			f.Effects()
			began, resume := make(chan batch, 1), make(chan struct{})
			w := f.worker(nil, nil, func(ctx context.Context, b batch) error {
				if len(f.sizes()) == 1 {
					began <- b
					<-resume
				}
				return f.complete(ctx, b)
			})
			f.Start(w)
			j := harness.Await(t, began)[7]
			f.Exec(`select rebase.cancel($1::bigint)`, j.Job.ID)
			if noticed {
				f.RenewUntil(w, func() bool { return j.Context().Err() != nil }, "the job's context has ended")
			}
			close(resume)
			f.await(unfinished, 0)
			require.Equal(t, 99, f.Count(`status = 'succeeded' and attempts = 1 and `+effectsOfJob+` = 1`))
			require.Equal(t, 1, f.Count(`status = 'cancelled' and `+effectsOfJob+` = 0`))
		})
	}
}

func TestAMistakeWithCompleteTxUsesAnAttempt(t *testing.T) {
	t.Parallel()
	other := harness.NewRig(t)
	for name, mistake := range map[string]func(context.Context, *fixture, batch) error{
		"another database": func(ctx context.Context, _ *fixture, b batch) error {
			return pgx.BeginFunc(ctx, other.Pool, func(tx pgx.Tx) error { return b.CompleteTx(ctx, tx) })
		},
		"the jobs are completed twice": func(ctx context.Context, f *fixture, b batch) error {
			return pgx.BeginFunc(ctx, f.Pool, func(tx pgx.Tx) error {
				if err := b.CompleteTx(ctx, tx); err != nil {
					return err
				}
				return b.CompleteTx(ctx, tx)
			})
		},
		"nil after a rollback": func(ctx context.Context, f *fixture, b batch) error {
			tx, err := f.Pool.Begin(ctx)
			if err != nil {
				return err
			}
			defer func() { _ = tx.Rollback(ctx) }()
			return b.CompleteTx(ctx, tx)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := setUp(t, 10)
			f.Start(f.worker(nil, &rebase.BatchOptions{Backoff: harness.At(time.Hour)}, func(ctx context.Context, b batch) error { return mistake(ctx, f, b) }))
			f.await(`status = 'pending' and attempts = 1 and runs = 1`, 10)
		})
	}
}

// A countingTx counts the statements that it executes.
type countingTx struct {
	pgx.Tx
	statements *int
}

func (tx countingTx) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	*tx.statements++
	return tx.Tx.Query(ctx, sql, args...)
}

func (tx countingTx) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	*tx.statements++
	return tx.Tx.QueryRow(ctx, sql, args...)
}

func (tx countingTx) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	*tx.statements++
	return tx.Tx.Exec(ctx, sql, args...)
}

func TestCompleteTxStoresAllResultsWithASecondStatement(t *testing.T) {
	t.Parallel()
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeSimpleProtocol} {
		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()
			f := setUp(t, 50)
			hostile := f.Hostile(mode, true)
			var statements, stored, checkpoints int
			f.runOnce(f.worker(nil, nil, func(ctx context.Context, b batch) error {
				if err := b[0].Job.Save(ctx, "checkpoint"); err != nil {
					return err
				}
				for _, j := range b[1:40] {
					j.Err = j.Job.SetResult(j.Payload)
				}
				err := pgx.BeginFunc(ctx, hostile, func(tx pgx.Tx) error { return b.CompleteTx(ctx, countingTx{tx, &statements}) })
				stored = f.Count(`detailed and exists (select from rebase.details d where d.id = jobs.id and d.result = payload)`)
				checkpoints = harness.Ask[int](f.Rig, `select count(saved)::int from rebase.details`)
				return err
			}))
			require.Equal(t, 50, f.Count(`status = 'succeeded' and attempts = 1`))
			require.Equal(t, 2, statements)
			require.Equal(t, 39, stored)
			require.Zero(t, checkpoints, "the commit removes them, because the worker may die before it records anything")
		})
	}
}
