// Package database connects the commands to PostgreSQL. It limits the time of each statement, and contains the
// statements that rebase.Queue does not offer: they count events and find the names of tasks.
//
// The address of the database contains a password. Reason and WithoutAddress return texts of errors without the
// address.
package database

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/pg/dial"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// A DB is a connection with a time limit for each statement. If this time or an interrupt ends a statement, pgx also
// cancels the statement on the server, and closing the pool waits for that. So no statement continues after the command
// has ended.
type DB struct {
	Pool    pg.Pool
	Queue   *rebase.Queue
	timeout time.Duration
}

// Open returns the pool and the queue, which logs to log. It does no I/O. timeout is the limit of each statement.
func Open(config *pgxpool.Config, s pg.Schema, timeout time.Duration, log io.Writer) (*DB, error) {
	config.MaxConns = 2
	config.ConnConfig.Tracer = limiter(timeout)
	// Behind a pooler, a prepared statement would outlive the command, and the next command could not prepare it again.
	if mode := &config.ConnConfig.DefaultQueryExecMode; *mode == pgx.QueryExecModeCacheStatement {
		*mode = pgx.QueryExecModeCacheDescribe
	}
	config.BeforeConnect = func(ctx context.Context, cc *pgx.ConnConfig) error {
		dial.Share(ctx, &cc.Config, min(timeout, dial.Patience))
		return nil
	}
	if params := config.ConnConfig.RuntimeParams; params["application_name"] == "" {
		params["application_name"] = "rebase"
	}
	pool, err := pgxpool.NewWithConfig(context.Background(), config)
	if err != nil {
		return nil, err
	}
	return newDB(rebase.New(pool, &rebase.Options{Schema: s.Name(), Logger: logger(log)}), timeout), nil
}

// OnSurvey makes a pool with this configuration take a survey on its first connection, before the command uses it. The
// survey therefore opens no connection, and does not prolong the wait for a database that cannot be reached.
func OnSurvey(config *pgxpool.Config, s pg.Schema, report func(schema.Survey)) {
	var once sync.Once
	config.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (usable bool, _ error) {
		once.Do(func() { report(schema.TakeSurvey(ctx, conn, s)) })
		return !conn.IsClosed(), nil
	}
}

func newDB(q *rebase.Queue, timeout time.Duration) *DB {
	pool, _ := bridge.Queue(q)
	return &DB{Pool: pool, Queue: q, timeout: timeout}
}

// logger includes the level Info, at which the dashboard logs the actions of operators.
func logger(w io.Writer) *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }

// Limit returns a context in which --timeout limits all statements together. It is for searches and previews, which
// could otherwise read the whole history.
func (d *DB) Limit(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, d.timeout, new(limitError))
}

// Stats returns the state of the queue. The deadline makes the library estimate what it has no time to count.
func (d *DB) Stats(ctx context.Context) (*rebase.Stats, error) {
	ctx, cancel := d.Limit(ctx)
	defer cancel()
	return d.Queue.Stats(ctx)
}

// Waits adds the waits of the jobs to a map, by id. The row of a job that waits for a signal contains only the
// deadline.
func (d *DB) Waits(ctx context.Context, jobs []*rebase.Job, into map[int64]listing.Wait) error {
	return health.Operator(d.Queue).Waits(ctx, jobs, into)
}

// Now returns the time of the database server. All ages use it, because the clock of this host may be wrong.
func (d *DB) Now(ctx context.Context) (now time.Time, err error) {
	err = d.Pool.Read(ctx, pg.Statement{SQL: `select now()`, Rows: pg.Scan(&now)})
	return now, err
}

// Migrated returns a *rebase.SchemaError if the schema exists and lacks migrations.
func (d *DB) Migrated(ctx context.Context) error {
	err := new(schema.Gate).Pass(ctx, d.Pool)
	if e, ok := errors.AsType[*schema.Error](err); ok {
		return (*rebase.SchemaError)(e)
	}
	return err
}

// Version returns the version of the schema, or 0 if there is none.
func (d *DB) Version(ctx context.Context) (int, error) {
	v, err := schema.ReadVersions(ctx, d.Pool)
	return v.Applied, err
}
