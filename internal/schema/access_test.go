package schema_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestRetryQueriesTheCatalogOnce(t *testing.T) {
	t.Parallel()
	var queries catalogQueries
	r := harness.NewRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.ConnConfig.Tracer = &queries }))
	id := r.Enqueue("t", nil)
	r.Ended(id, rebase.StatusFailed)
	require.NoError(t, r.Q.Retry(t.Context(), id))
	require.EqualValues(t, 1, queries.Load())
}

func TestCallsInTransactionsQueryTheCatalogUntilTheyFindTheirTable(t *testing.T) {
	t.Parallel()
	old := harness.NewRigOn(t, pgtest.Empty(t))
	old.MigrateTo(10)
	var queries catalogQueries
	r := old.Another(func(c *pgxpool.Config) { c.ConnConfig.Tracer = &queries })
	id := r.Enqueue("t", nil)
	send := func(tx pgx.Tx) error { return rebase.Signal[int]("s").SendTx(t.Context(), r.Q, tx, id, 1) }
	enqueue := func(tx pgx.Tx) error {
		_, err := r.Q.EnqueueTx(t.Context(), tx, "t", nil, &rebase.EnqueueOptions{Sequence: "s"})
		return err
	}
	r.RequireSchemaError(pgx.BeginFunc(t.Context(), r.Pool, send))
	r.RequireSchemaError(pgx.BeginFunc(t.Context(), r.Pool, enqueue))

	require.NoError(t, old.Q.Migrate(t.Context()))
	queries.Store(0)
	for _, call := range []func(pgx.Tx) error{send, enqueue, send} {
		require.NoError(t, pgx.BeginFunc(t.Context(), r.Pool, call))
	}
	require.EqualValues(t, 1, queries.Load())
}

// catalogQueries counts the statements that ask whether a table exists.
type catalogQueries struct{ atomic.Int64 }

func (c *catalogQueries) count(sql string) {
	if strings.Contains(sql, "to_regclass") {
		c.Add(1)
	}
}

func (c *catalogQueries) TraceQueryStart(ctx context.Context, _ *pgx.Conn, d pgx.TraceQueryStartData) context.Context {
	c.count(d.SQL)
	return ctx
}

func (c *catalogQueries) TraceBatchStart(ctx context.Context, _ *pgx.Conn, d pgx.TraceBatchStartData) context.Context {
	for _, q := range d.Batch.QueuedQueries {
		c.count(q.SQL)
	}
	return ctx
}

func (*catalogQueries) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData)     {}
func (*catalogQueries) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (*catalogQueries) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}
