// Package sick tests guarantee 4 on a database that is neither healthy nor down.
//
// Run produces real errors with a driver, directly and behind PgBouncer, and passes them to an outage.Judge. It needs no
// worker. It is exported because the module sqltest runs it with lib/pq, which the root module must not require.
// The test files have the states that need a worker.
package sick

import (
	"context"
	"database/sql"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	"github.com/stretchr/testify/require"
)

// A Driver is a way in which handlers use the database.
type Driver struct {
	name       string
	sqlName    string // its name in database/sql, if it has one
	parameters string // those that it needs behind a pooler
}

// The drivers that the manual names. The caller must import lib/pq.
var (
	Pgx    = Driver{"pgx", "", "&default_query_exec_mode=cache_describe"}
	Stdlib = Driver{"stdlib", "pgx", Pgx.parameters}
	LibPQ  = Driver{"libpq", "postgres", "&binary_parameters=yes"}
)

// A session sends a statement over one connection. As in a transaction, database/sql does not repeat it on another one.
type session func(statement string, args ...any) error

// A pool is the pool of a driver. Its sessions stay open until the test ends.
type pool struct {
	acquire func() (session, error)
	close   func()
}

func (d Driver) open(ctx context.Context, t *testing.T, url string) pool {
	if d.sqlName == "" {
		return openPgx(ctx, t, url+d.parameters)
	}
	db, err := sql.Open(d.sqlName, url+d.parameters)
	require.NoError(t, err)
	closeDB := func() { _ = db.Close() } // its connections may be broken
	t.Cleanup(closeDB)
	return pool{close: closeDB, acquire: func() (session, error) {
		conn, err := db.Conn(ctx)
		if err != nil {
			return nil, err
		}
		t.Cleanup(func() { _ = conn.Close() })
		return func(statement string, args ...any) error {
			_, err := conn.ExecContext(ctx, statement, args...)
			return err
		}, nil
	}}
}

func openPgx(ctx context.Context, t *testing.T, url string) pool {
	db := newPool(t, url)
	return pool{close: db.Close, acquire: func() (session, error) {
		conn, err := db.Acquire(ctx)
		if err != nil {
			return nil, err
		}
		t.Cleanup(conn.Release)
		return func(statement string, args ...any) error {
			_, err := conn.Exec(ctx, statement, args...)
			return err
		}, nil
	}}
}

func newPool(t *testing.T, url string) *pgxpool.Pool {
	db, err := pgxpool.New(t.Context(), url)
	require.NoError(t, err)
	t.Cleanup(db.Close)
	return db
}
