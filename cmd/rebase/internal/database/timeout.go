package database

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// A tracer of the pool applies --timeout to each statement, each batch of statements, and each wait for a connection. So a
// call of the library may take as long as it makes progress. The pools of the nodes of Citus inherit the tracer.
//
// If the time ends while a pool is connecting, the pool returns only the error of the context, as a slow statement does.
// The tracer replaces that error, so that the message can name the real cause.

// errNoConnection reports that a time limit has ended the wait for a name's lookup or for the server's first replies.
var errNoConnection = fmt.Errorf("connecting did not finish in time: %w", context.DeadlineExceeded)

// A limiter is that tracer.
type limiter time.Duration

type cancelKey struct{}

func (l limiter) begin(ctx context.Context) context.Context {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(l))
	return context.WithValue(ctx, cancelKey{}, cancel)
}

func end(ctx context.Context) { ctx.Value(cancelKey{}).(context.CancelFunc)() }

func (l limiter) TraceAcquireStart(ctx context.Context, pool *pgxpool.Pool, _ pgxpool.TraceAcquireStartData) context.Context {
	if ctx.Err() != nil { // earlier statements have used the time
		return l.begin(ctx)
	}
	return acquiring{l.begin(ctx), pool}
}

func (l limiter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return l.begin(ctx)
}

func (l limiter) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	return l.begin(ctx)
}

func (limiter) TraceAcquireEnd(ctx context.Context, _ *pgxpool.Pool, _ pgxpool.TraceAcquireEndData) {
	end(ctx)
}
func (limiter) TraceQueryEnd(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryEndData) { end(ctx) }
func (limiter) TraceBatchEnd(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchEndData) { end(ctx) }
func (limiter) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData)     {}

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
