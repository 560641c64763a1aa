package harness

// Lets a test read the statements of an operation, or act between two of its rounds.

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// A RoundTracer calls a function with the statements of each round, before they are sent.
type RoundTracer func(*pgx.Conn, []*pgx.QueuedQuery)

func (f RoundTracer) TraceBatchStart(ctx context.Context, c *pgx.Conn, d pgx.TraceBatchStartData) context.Context {
	f(c, d.Batch.QueuedQueries)
	return ctx
}

func (RoundTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}
func (RoundTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData)     {}
func (RoundTracer) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (RoundTracer) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}

// TracingRounds returns a second queue with one connection, which sends each round as one batch.
func (r *Rig) TracingRounds(f RoundTracer) *Rig {
	return r.Another(func(c *pgxpool.Config) {
		ExecMode(c)
		c.MaxConns, c.ConnConfig.Tracer = 1, f
	})
}
