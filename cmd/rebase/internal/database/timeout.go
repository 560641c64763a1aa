package database

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// If the time ends while a pool is connecting, the pool returns only the error of the context, as a slow statement does.
// A tracer of the pool replaces that error, so that the message can name the real cause. The pools of the nodes of
// Citus inherit the tracer.

// errNoConnection reports that a time limit has ended the wait for a name's lookup or for the server's first replies.
var errNoConnection = fmt.Errorf("connecting did not finish in time: %w", context.DeadlineExceeded)

// A connectTracer gives each Acquire an acquiring context. pgx requires the other methods.
type connectTracer struct{}

func (connectTracer) TraceAcquireStart(ctx context.Context, pool *pgxpool.Pool, _ pgxpool.TraceAcquireStartData) context.Context {
	if ctx.Err() != nil { // earlier statements have used the time
		return ctx
	}
	return acquiring{ctx, pool}
}

func (connectTracer) TraceAcquireEnd(context.Context, *pgxpool.Pool, pgxpool.TraceAcquireEndData) {}

func (connectTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (connectTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

// An acquiring context ends with errNoConnection if its time ends while the pool is connecting. The attempt may be that
// of an earlier call, because the pool continues it in the background.
type acquiring struct {
	context.Context
	pool *pgxpool.Pool
}

func (a acquiring) Err() error {
	err := a.Context.Err()
	cause := context.Cause(a.Context)
	if err == nil || !TooLong(cause) || a.pool.Stat().ConstructingConns() == 0 {
		return err
	}
	if limit, ok := errors.AsType[*limitError](cause); ok { // some callers report the cause instead of the error
		limit.connecting.Store(true)
	}
	return errNoConnection
}
