package behaviour_test

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestAQueueWithoutAPoolWorksUntilThePoolIsNeeded(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	q := rebase.New(nil, nil)
	w := rebase.NewWorker(q, nil)
	w.Register("t", harness.Succeed, nil)
	require.NoError(t, pgx.BeginFunc(t.Context(), d.Pool, func(tx pgx.Tx) error {
		_, err := q.EnqueueTx(t.Context(), tx, "t", nil, nil)
		return err
	}))
	require.Equal(t, 1, d.Jobs())

	for name, call := range map[string]func(context.Context) error{
		"Run":     w.Run,
		"RunOnce": func(ctx context.Context) error { _, err := w.RunOnce(ctx); return err },
		"Enqueue": func(ctx context.Context) error { _, err := q.Enqueue(ctx, "t", nil, nil); return err },
		"Stats":   func(ctx context.Context) error { _, err := q.Stats(ctx); return err },
		"Migrate": q.Migrate,
		"Check":   q.Check,
	} {
		err := call(t.Context())
		_, ok := errors.AsType[*rebase.SchemaError](err)
		require.True(t, ok, "%s: %v", name, err)
		require.ErrorContains(t, err, "the queue has no pool: pass one to rebase.New", name)
	}
}
