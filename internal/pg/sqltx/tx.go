// Package sqltx adapts a transaction of database/sql to pgx.Tx.
//
// A Tx needs only the method QueryContext, which the transactions of database/sql, sqlx and GORM have in common.
// Arguments that these drivers do not know, such as arrays, become text, which PostgreSQL converts. The caller commits
// the original transaction.
package sqltx

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/rebasejobs/rebase/internal/pg"
)

// A Querier is a transaction of database/sql.
type Querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// A Tx is a transaction or, if it has a name, a savepoint in it.
type Tx struct {
	pgx.Tx // nil, for methods that pgx adds later
	tx     Querier
	// refuse returns the error for a tx that is not in a transaction. It is nil if tx is known to be in one.
	refuse func(reason string) error
	name   string
	depth  int
	closed bool
	types  *types
}

// New adapts tx. If tx is not in a transaction, each statement returns the error that refuse returns for the reason.
func New(tx Querier, refuse func(reason string) error) *Tx {
	if _, ok := tx.(interface{ Commit() error }); ok {
		refuse = nil
	}
	return &Tx{tx: tx, refuse: refuse, types: new(types)}
}

// inTxSQL fails with SQLSTATE 25P01 outside a transaction. Inside it takes a lock that every statement takes, and that
// every role may take.
const inTxSQL = `lock table pg_catalog.pg_class in access share mode`

// check asks the server whether tx is in a transaction, if the type does not show it: wrappers of a pool and of a
// transaction can look the same.
func (t *Tx) check(ctx context.Context) error {
	if t.refuse == nil {
		return nil
	}
	rows, err := t.tx.QueryContext(ctx, inTxSQL)
	if err == nil {
		err = errors.Join(rows.Err(), rows.Close())
	}
	if pg.SQLState(err) == "25P01" { // no_active_sql_transaction
		err = t.refuse(fmt.Sprintf("%T is not in a transaction", t.tx))
	}
	if err == nil {
		t.refuse = nil
	}
	return err
}

// prepare checks the transaction, and converts the arguments of a statement.
func (t *Tx) prepare(ctx context.Context, query string, args []any) (plain []any, err error) {
	if err := t.check(ctx); err != nil {
		return nil, err
	}
	plain = make([]any, len(args))
	for i, a := range args {
		plain[i], err = t.types.argument(a)
		if err != nil {
			return nil, err
		}
	}
	return plain, t.wrapIntervals(ctx, query, plain)
}

// advise explains the error of a wrapper that drops the arguments, as bun.Tx does. pgx counts the arguments itself.
// With other drivers, the server reports undefined_parameter.
func (t *Tx) advise(err error, args []any) error {
	v := reflect.Indirect(reflect.ValueOf(t.tx))
	if len(args) == 0 || v.Kind() != reflect.Struct {
		return err
	}
	_, wraps := v.Type().FieldByName("Tx")
	lacksArguments := strings.Contains(err.Error(), "arguments, got 0") || pg.SQLState(err) == "42P02"
	if wraps && lacksArguments {
		return fmt.Errorf("rebase: SQL: %T drops the arguments of a statement; pass tx.Tx, the *sql.Tx inside it: %w", t.tx, err)
	}
	return err
}

// Query implements pgx.Tx.
func (t *Tx) Query(ctx context.Context, query string, args ...any) (pgx.Rows, error) {
	args, err := t.prepare(ctx, query, args)
	if err != nil {
		return &rows{err: err, closed: true}, err
	}
	found, err := t.tx.QueryContext(ctx, query, args...)
	if err != nil {
		err = t.advise(err, args)
		return &rows{err: err, closed: true}, err
	}
	return &rows{rows: found, query: query, types: t.types}, nil
}

// QueryRow implements pgx.Tx.
func (t *Tx) QueryRow(ctx context.Context, query string, args ...any) pgx.Row {
	found, _ := t.Query(ctx, query, args...) // Scan returns the error
	return row{found}
}

type execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// Exec implements pgx.Tx. Without the method ExecContext, it can count only the rows that the statement returns.
func (t *Tx) Exec(ctx context.Context, query string, args ...any) (pgconn.CommandTag, error) {
	tx, ok := t.tx.(execer)
	if !ok {
		found, _ := t.Query(ctx, query, args...) // Err returns the error
		found.Close()
		return found.CommandTag(), found.Err()
	}
	args, err := t.prepare(ctx, query, args)
	if err != nil {
		return pgconn.CommandTag{}, err
	}
	result, err := tx.ExecContext(ctx, query, args...)
	if err != nil {
		return pgconn.CommandTag{}, t.advise(err, args)
	}
	n, _ := result.RowsAffected() // fails only for a statement without a count
	return commandTag(query, n), nil
}

// commandTag rebuilds the tag that database/sql drops, from the first word of the statement.
func commandTag(query string, n int64) pgconn.CommandTag {
	for word := range strings.FieldsSeq(query) {
		if word = strings.ToUpper(word); word == "INSERT" {
			word += " 0"
		}
		return pgconn.NewCommandTag(fmt.Sprint(word, " ", n))
	}
	return pgconn.CommandTag{}
}

// Begin starts a savepoint.
func (t *Tx) Begin(ctx context.Context) (pgx.Tx, error) {
	inner := &Tx{tx: t.tx, refuse: t.refuse, types: t.types, depth: t.depth + 1, name: fmt.Sprintf("rebase_%d", t.depth+1)}
	_, err := t.Exec(ctx, "savepoint "+inner.name)
	return inner, err
}

// Commit releases a savepoint. It returns an error for the transaction itself, which belongs to the caller.
func (t *Tx) Commit(ctx context.Context) error { return t.end(ctx, "release savepoint ") }

// Rollback returns to a savepoint and releases it. Otherwise it would hide an earlier savepoint with the same name.
func (t *Tx) Rollback(ctx context.Context) error {
	err := t.end(ctx, "rollback to savepoint ")
	if err == nil {
		_, err = t.Exec(ctx, "release savepoint "+t.name)
	}
	return err
}

func (t *Tx) end(ctx context.Context, command string) error {
	switch {
	case t.closed:
		return pgx.ErrTxClosed
	case t.name == "":
		return fmt.Errorf("rebase: SQL: %s: end the original transaction", strings.Fields(command)[0])
	}
	t.closed = true
	_, err := t.Exec(ctx, command+t.name)
	return err
}

var errUnsupported = errors.New("rebase: SQL: database/sql does not support this method")

// CopyFrom returns an error.
func (t *Tx) CopyFrom(context.Context, pgx.Identifier, []string, pgx.CopyFromSource) (int64, error) {
	return 0, errUnsupported
}

// SendBatch returns results that consist of an error.
func (t *Tx) SendBatch(context.Context, *pgx.Batch) pgx.BatchResults { return noBatch{} }

// Prepare returns an error.
func (t *Tx) Prepare(context.Context, string, string) (*pgconn.StatementDescription, error) {
	return nil, errUnsupported
}

// Conn returns nil.
func (t *Tx) Conn() *pgx.Conn { return nil }

type noBatch struct{ pgx.BatchResults }

func (noBatch) Exec() (pgconn.CommandTag, error) { return pgconn.CommandTag{}, errUnsupported }
func (noBatch) Query() (pgx.Rows, error) {
	return &rows{err: errUnsupported, closed: true}, errUnsupported
}
func (noBatch) QueryRow() pgx.Row { return row{&rows{err: errUnsupported, closed: true}} }
func (noBatch) Close() error      { return errUnsupported }

// Failing returns a transaction in which each statement fails with err.
func Failing(err error) pgx.Tx { return &Tx{tx: failing{err}, types: new(types)} }

type failing struct{ err error }

func (f failing) QueryContext(context.Context, string, ...any) (*sql.Rows, error) { return nil, f.err }
