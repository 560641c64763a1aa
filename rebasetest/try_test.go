package rebasetest_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/rebasetest"
)

func TestAJobRunsFromTryToTry(t *testing.T) {
	t.Parallel()
	t.Run("pgx", func(t *testing.T) { fromTryToTry(t, newBench(t)) })
	t.Run("database/sql", func(t *testing.T) {
		b := newBench(t)
		db := stdlib.OpenDBFromPool(b.pool)
		defer db.Close()
		tx, err := db.BeginTx(t.Context(), nil)
		require.NoError(t, err)
		defer tx.Rollback()
		b.tx = rebase.SQL(tx)
		fromTryToTry(t, b)
	})
}

func fromTryToTry(t *testing.T, b *bench) {
	b.mail("ada", nil)
	w := b.worker(func(ctx context.Context, job *rebase.Job, _ mail) error {
		_, failed, err := rebase.TryTx(ctx, job, "deposit", func(ctx context.Context, tx pgx.Tx) (any, error) {
			return tx.Exec(ctx, `select 1/0`)
		}, &rebase.TryOptions{Backoff: func(int) time.Duration { return time.Hour }})
		if err != nil {
			return err
		}
		_, err = rebase.Step(ctx, job, "refund", func(context.Context) (any, error) { return nil, nil })
		return errors.Join(err, failed)
	}, nil)

	result := rebasetest.WorkOne(t, b.tx, w, sendMail)
	require.Equal(t, []any{rebase.EventSnoozed, ""}, []any{result.Outcome, result.Awaits}, "%v", result.Err)
	require.Greater(t, result.Delay, 50*time.Minute)

	rebasetest.SkipWait(t, b.tx, result.Job)
	require.Len(t, rebasetest.WorkOne(t, b.tx, w, sendMail).Job.History, 2)

	result = rebasetest.WorkJob(t, b.tx, w, result.Job)
	require.Equal(t, rebase.EventDead, result.Outcome)
	failed, ok := errors.AsType[*rebase.StepError](result.Err)
	require.True(t, ok)
	require.Equal(t, 3, failed.Tries)
	require.Equal(t, failed.Error(), result.Job.LastError, "the refund has worked")
}

// Guarantee 19.
func TestAnOutageThatUndoesAStepEndsTheContextAsInAWorker(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	_, err := b.tx.Exec(t.Context(), `
		create function refuse() returns trigger language plpgsql as $$ begin raise exception 'refused' using errcode = '57P03'; end $$;
		create trigger refuse before insert on rebase.steps for each row execute function refuse()`)
	require.NoError(t, err)
	b.mail("ada", nil)
	var cause error
	w := b.worker(func(ctx context.Context, job *rebase.Job, _ mail) error {
		_, err := rebase.StepTx(ctx, job, "book", func(context.Context, pgx.Tx) (int, error) { return 1, nil })
		cause = context.Cause(ctx)
		return rebase.Permanent(err)
	}, nil)
	require.Equal(t, rebase.EventSetback, rebasetest.WorkOne(t, b.tx, w, sendMail).Outcome)
	require.ErrorContains(t, cause, "57P03")
}
