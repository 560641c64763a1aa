package pg

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// A trip is a transaction in one batch. Unlike a round, it keeps the settings of the session, so its statements must
// write the schema of each name.

// Trip runs the statements in one transaction and one round trip. It waits for locks as long as the session allows.
func (p Pool) Trip(ctx context.Context, statements ...Statement) error {
	return p.Pool.AcquireFunc(ctx, func(conn *pgxpool.Conn) error {
		return p.commitWith(ctx, conn.Conn(), append([]Statement{{SQL: beginSQL}}, statements...))
	})
}

// Transact calls f in a transaction, and sends the statements that f returns together with the commit. f must not
// commit. When Transact has returned, tx must not be used, because pgx does not know that it has ended.
func (p Pool) Transact(ctx, commitCtx context.Context, f func(tx pgx.Tx) (last []Statement, err error)) error {
	return p.Pool.AcquireFunc(ctx, func(conn *pgxpool.Conn) error { // after a panic, the pool closes the connection
		tx, err := conn.Conn().BeginTx(ctx, pgx.TxOptions{BeginQuery: beginSQL})
		if err != nil {
			return err
		}
		last, err := f(tx)
		switch {
		case err != nil:
			rollBack(commitCtx, conn.Conn())
			return err
		case conn.Conn().PgConn().TxStatus() == 'I':
			return pgx.ErrTxClosed
		}
		return p.commitWith(commitCtx, conn.Conn(), last)
	})
}

// commitWith sends the statements and a commit. After an error, no transaction is open.
func (p Pool) commitWith(ctx context.Context, conn *pgx.Conn, statements []Statement) error {
	b := p.Schema.batch(statements...)
	b.Queue(commitSQL)
	err := conn.SendBatch(ctx, b).Close()
	rollBack(ctx, conn)
	return err
}

// rollBack ends the transaction, if one is open. If this fails, the pool closes the connection.
func rollBack(ctx context.Context, conn *pgx.Conn) {
	if conn.PgConn().TxStatus() != 'I' {
		_, _ = conn.Exec(ctx, "rollback")
	}
}
