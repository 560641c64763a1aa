package pg

import (
	"context"
	"strconv"

	"github.com/jackc/pgx/v5/pgxpool"
)

// A Pool runs the statements of operators on the user's pool. The settings make a round independent of the user's settings,
// but leave the choice of the plan to the planner.
//
// A round waits 200 ms for the lock of a row. This is shorter than deadlock_timeout, so a round never makes another transaction
// the victim of a deadlock. Round and Read try this five times.
type Pool struct {
	*pgxpool.Pool
	Notify int32 // the NotifyMode
}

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
	if read, ok := ctx.Value(readerKey{p.Pool}).(Reader); ok {
		return read(ctx, append([]Statement{{SQL: OperatorSettings, Args: []any{statementTimeout}}}, statements...)...)
	}
	return Patiently(func() error { return p.round(ctx, beginReadSQL, statements) })
}

// A Reader runs statements that only read, and undoes the settings that they change.
type Reader func(context.Context, ...Statement) error

type readerKey struct{ pool *pgxpool.Pool }

// ReadWith returns a context with which Read calls the reader instead of using the pool.
func (p Pool) ReadWith(ctx context.Context, read Reader) context.Context {
	return context.WithValue(ctx, readerKey{p.Pool}, read)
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
	conn, err := p.Acquire(ctx)
	if err != nil {
		return err
	}
	defer conn.Release() // closes the connection if it is still in a transaction
	// The trigger on rebase.jobs reads the NotifyMode from this setting.
	settings := OperatorSettings + `, pg_catalog.set_config('rebase.notify', '` + strconv.Itoa(int(p.Notify)) + `', true)`
	b := roundBatch(settings, statementTimeout, statements)
	b.QueuedQueries[0].SQL = begin
	if c := conn.Conn(); describes(c.Config().DefaultQueryExecMode) {
		return AdviseCaller(roundInSteps(ctx, c, b))
	}
	return AdviseCaller(conn.SendBatch(ctx, b).Close())
}
