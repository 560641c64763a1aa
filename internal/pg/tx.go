package pg

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// A Tx sends a queue's statements in a transaction. It is not a pgx.Tx, so the compiler keeps apart the statements that
// are translated for the schema and those of the user.
type Tx struct {
	Raw    pgx.Tx // for the user's functions
	Schema Schema
}

// A Querier is a Tx or a Pool.
type Querier interface {
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
	// Translates returns the schema for which statements are translated. The types of pgx lack this method.
	Translates() Schema
}

// Run sends the statements one after the other, and stops at the first error. Unlike a batch, this also works in a
// transaction of database/sql.
func Run(ctx context.Context, db Querier, statements ...Statement) error {
	for _, st := range statements {
		rows, err := db.Query(ctx, st.SQL, st.Args...)
		if err != nil {
			return err
		}
		if st.Rows != nil {
			err = st.Rows(rows)
		}
		rows.Close()
		if err := cmp.Or(err, rows.Err()); err != nil {
			return err
		}
	}
	return nil
}

// Translates implements Querier.
func (t Tx) Translates() Schema { return t.Schema }

// Exec is that of pgx.Tx.
func (t Tx) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	return t.Raw.Exec(ctx, t.Schema.SQL(sql), args...)
}

// Query is that of pgx.Tx.
func (t Tx) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	return t.Raw.Query(ctx, t.Schema.SQL(sql), args...)
}

// QueryRow is that of pgx.Tx.
func (t Tx) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return t.Raw.QueryRow(ctx, t.Schema.SQL(sql), args...)
}

// Batch sends the statements in one round trip.
func (t Tx) Batch(ctx context.Context, statements ...Statement) error {
	return t.Raw.SendBatch(ctx, t.Schema.batch(statements...)).Close()
}

// Script sends a text with many statements, which only the simple protocol accepts.
func (t Tx) Script(ctx context.Context, sql string) error {
	_, err := t.Raw.Conn().PgConn().Exec(ctx, t.Schema.SQL(sql)).ReadAll()
	return err
}

// Savepoint calls f, and undoes its statements if it returns an error.
func (t Tx) Savepoint(ctx context.Context, f func(Tx) error) error {
	return pgx.BeginFunc(ctx, t.Raw, func(inner pgx.Tx) error { return f(Tx{inner, t.Schema}) })
}

// batch returns a batch of the translated statements.
func (s Schema) batch(statements ...Statement) *pgx.Batch {
	b := new(pgx.Batch)
	for _, st := range statements {
		if q := b.Queue(s.SQL(st.SQL), st.Args...); st.Rows != nil {
			q.Query(st.Rows)
		}
	}
	return b
}
