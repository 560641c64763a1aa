package pg

import (
	"context"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// A Pool runs the statements of operators on the user's pool. The settings make a round independent of the user's
// settings, but leave the choice of the plan to the planner.
//
// A round waits 200 ms for the lock of a row. This is shorter than deadlock_timeout, so a round never makes another
// transaction the victim of a deadlock. Round and Read try this five times.
type Pool struct {
	Pool    *pgxpool.Pool // for its configuration; statements go through the methods
	Schema  Schema
	Notify  int32  // the NotifyMode
	Refused pgx.Tx // if the schema's name is invalid, a transaction whose statements fail with that error
}

// Join returns the Tx for the queue's statements in a caller's transaction.
func (p Pool) Join(tx pgx.Tx) Tx {
	if p.Refused != nil {
		tx = p.Refused
	}
	return Tx{tx, p.Schema}
}

// InTx calls f in a transaction, and commits it unless f returns an error.
func (p Pool) InTx(ctx context.Context, options pgx.TxOptions, f func(Tx) error) error {
	return pgx.BeginTxFunc(ctx, p.Pool, options, func(tx pgx.Tx) error { return f(p.Join(tx)) })
}

// Translates implements Querier.
func (p Pool) Translates() Schema { return p.Schema }

// Exec is that of pgxpool.Pool.
func (p Pool) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	return p.Pool.Exec(ctx, p.Schema.SQL(sql), args...)
}

// Query is that of pgxpool.Pool.
func (p Pool) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	return p.Pool.Query(ctx, p.Schema.SQL(sql), args...)
}

// QueryRow is that of pgxpool.Pool.
func (p Pool) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return p.Pool.QueryRow(ctx, p.Schema.SQL(sql), args...)
}

// WithConn calls f with a connection of the pool, on which each statement commits by itself.
func (p Pool) WithConn(ctx context.Context, f func(Querier) error) error {
	return p.Pool.AcquireFunc(ctx, func(conn *pgxpool.Conn) error { return f(poolConn{conn, p.Schema}) })
}

type poolConn struct {
	conn   *pgxpool.Conn
	schema Schema
}

func (c poolConn) Translates() Schema { return c.schema }

func (c poolConn) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	return c.conn.Query(ctx, c.schema.SQL(sql), args...)
}

func (c poolConn) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return c.conn.QueryRow(ctx, c.schema.SQL(sql), args...)
}

// Same reports whether both are the same queue on the same pool.
func (p Pool) Same(other Pool) bool { return p.key() == other.key() }

const (
	lockTries        = 5
	statementTimeout = "60000" // ms
)

// beginReadSQL names no access mode, so a hot standby accepts it. It is not "read only", because poolers send such
// transactions to replicas, which may not have a job yet that was enqueued a moment ago.
const beginReadSQL = `begin isolation level read committed`

// Round runs statements in one transaction.
func (p Pool) Round(ctx context.Context, statements ...Statement) error {
	return Patiently(func() error { return p.Try(ctx, statements...) })
}

// Read is Round for statements that only read.
func (p Pool) Read(ctx context.Context, statements ...Statement) error {
	if read, ok := ctx.Value(p.key()).(Reader); ok {
		return read(ctx, append([]Statement{{SQL: OperatorSettings, Args: []any{statementTimeout}}}, statements...)...)
	}
	return Patiently(func() error { return p.round(ctx, beginReadSQL, statements) })
}

// A Reader runs statements that only read, and undoes the settings that they change.
type Reader func(context.Context, ...Statement) error

type readerKey struct {
	pool   *pgxpool.Pool
	schema string
}

func (p Pool) key() readerKey { return readerKey{p.Pool, p.Schema.name} }

// ReadWith returns a context with which Read calls the reader instead of using the pool.
func (p Pool) ReadWith(ctx context.Context, read Reader) context.Context {
	return context.WithValue(ctx, p.key(), read)
}

// Try is Round with one attempt to get the locks.
func (p Pool) Try(ctx context.Context, statements ...Statement) error {
	return p.round(ctx, beginSQL, statements)
}

// Patiently repeats a round that has not got its locks, as often as Round does.
func Patiently(round func() error) (err error) {
	for range lockTries {
		if err = round(); !IsLockTimeout(err) {
			break
		}
	}
	return err
}

func (p Pool) round(ctx context.Context, begin string, statements []Statement) error {
	conn, err := p.Pool.Acquire(ctx)
	if err != nil {
		return err
	}
	defer conn.Release() // closes the connection if it is still in a transaction
	// The trigger on rebase.jobs reads the NotifyMode from this setting.
	settings := OperatorSettings + `, pg_catalog.set_config('rebase.notify', '` + strconv.Itoa(int(p.Notify)) + `', true)`
	b := p.Schema.roundBatch(begin, Statement{SQL: settings, Args: []any{statementTimeout}}, statements)
	if c := conn.Conn(); describes(c.Config().DefaultQueryExecMode) {
		return p.Schema.AdviseCaller(roundInSteps(ctx, c, b))
	}
	return p.Schema.AdviseCaller(conn.SendBatch(ctx, b).Close())
}
