// Package database connects the commands to PostgreSQL. It limits the time of each statement, and contains the
// statements that rebase.Queue does not offer: they count events and find the names of tasks.
//
// The address of the database contains a password. Reason and WithoutAddress return texts of errors without the
// address.
package database

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"math"
	"strconv"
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
	"github.com/rebasejobs/rebase/internal/store/details"
	"github.com/rebasejobs/rebase/internal/store/listing"
	"github.com/rebasejobs/rebase/internal/upkeep/schedules"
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
	config.ConnConfig.Tracer = connectTracer{}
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

// Limit returns the context of one statement.
func (d *DB) Limit(ctx context.Context) (context.Context, context.CancelFunc) {
	return d.LimitMany(ctx, 1)
}

// LimitMany returns the context of a call that does the work of n statements.
func (d *DB) LimitMany(ctx context.Context, n int) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, time.Duration(n)*min(d.timeout, math.MaxInt64/time.Duration(n)), new(limitError))
}

// LimitEach returns a context in which --timeout limits each statement of a listing, and not the whole listing.
func (d *DB) LimitEach(ctx context.Context) context.Context {
	return d.Pool.ReadWith(ctx, func(_ context.Context, statements ...pg.Statement) error {
		limited, cancel := d.Limit(ctx)
		defer cancel()
		if err := d.Pool.Read(limited, statements...); err != nil {
			return cmp.Or(context.Cause(limited), err)
		}
		return nil
	})
}

// WholeValue returns the value of a step that Explain has left out.
func (d *DB) WholeValue(ctx context.Context, job int64, s rebase.StepInfo) ([]byte, error) {
	ctx, cancel := d.Limit(ctx)
	defer cancel()
	return details.WholeValue(ctx, d.Pool, job, string(s.Kind), s.Name, s.At)
}

// SortForEnding returns the jobs in an order in which the end of one starts none of the others. If limit is not 0, it
// returns only that many.
func (d *DB) SortForEnding(ctx context.Context, ids []int64, limit int) ([]int64, error) {
	ctx, cancel := d.Limit(ctx)
	defer cancel()
	return listing.SortForEnding(ctx, d.Pool, ids, limit)
}

// Stats returns the state of the queue.
func (d *DB) Stats(ctx context.Context) (*rebase.Stats, error) {
	ctx, cancel := d.Limit(ctx)
	defer cancel()
	return d.Queue.Stats(ctx)
}

// Job returns a job.
func (d *DB) Job(ctx context.Context, id int64) (*rebase.Job, error) {
	ctx, cancel := d.Limit(ctx)
	defer cancel()
	return d.Queue.Job(ctx, id)
}

// Waits adds the waits of the jobs to a map, by id. The row of a job that waits for a signal contains only the
// deadline.
func (d *DB) Waits(ctx context.Context, jobs []*rebase.Job, into map[int64]listing.Wait) error {
	ctx, cancel := d.Limit(ctx)
	defer cancel()
	return health.Operator(d.Queue).Waits(ctx, jobs, into)
}

// Schedules calls visit for each schedule. --timeout limits the wait for the next one.
func (d *DB) Schedules(ctx context.Context, visit func(*rebase.ScheduleState) error) error {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	timer := time.AfterFunc(d.timeout, func() { end(new(limitError)) })
	defer timer.Stop()
	for s, err := range d.Queue.Schedules(ctx) {
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		timer.Reset(d.timeout)
		if err := visit(s); err != nil {
			return err
		}
	}
	return nil
}

// FailedSchedules returns the last runs that have failed, by schedule.
func (d *DB) FailedSchedules(ctx context.Context) (map[string]schedules.Failure, error) {
	ctx, cancel := d.Limit(ctx)
	defer cancel()
	failed := map[string]schedules.Failure{}
	return failed, d.Pool.Read(ctx, schedules.ReadFailed(failed))
}

// settingsSQL makes a transaction independent of the role's settings. The planner then knows the parameters, which it
// needs to use partial indexes.
const settingsSQL = `
select pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true), pg_catalog.set_config('client_encoding', 'UTF8', true),
  pg_catalog.set_config('jit', 'off', true), pg_catalog.set_config('plan_cache_mode', 'force_custom_plan', true), pg_catalog.set_config('lock_timeout', '2s', true),
  pg_catalog.set_config('enable_seqscan', 'off', true), pg_catalog.set_config('statement_timeout', $1, true)`

// in runs f in its own transaction. It is for statements that rebase.Queue does not offer.
func (d *DB) in(ctx context.Context, f func(ctx context.Context, tx pg.Tx) error) error {
	ctx, cancel := d.Limit(ctx)
	defer cancel()
	return d.Pool.InTx(ctx, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, func(tx pg.Tx) error {
		if _, err := tx.Exec(ctx, settingsSQL, strconv.FormatInt(max(d.timeout.Milliseconds(), 1), 10)); err != nil {
			return err
		}
		return f(ctx, tx)
	})
}

// Now returns the time of the database server. All ages use it, because the clock of this host may be wrong.
func (d *DB) Now(ctx context.Context) (now time.Time, err error) {
	err = d.in(ctx, func(ctx context.Context, tx pg.Tx) error { return tx.QueryRow(ctx, `select now()`).Scan(&now) })
	return now, err
}

// Migrated returns a *rebase.SchemaError if the schema exists and lacks migrations.
func (d *DB) Migrated(ctx context.Context) error {
	ctx, cancel := d.Limit(ctx)
	defer cancel()
	err := new(schema.Gate).Pass(ctx, d.Pool)
	if e, ok := errors.AsType[*schema.Error](err); ok {
		return (*rebase.SchemaError)(e)
	}
	return err
}

// Version returns the version of the schema, or 0 if there is none.
func (d *DB) Version(ctx context.Context) (version int, err error) {
	err = d.in(ctx, func(ctx context.Context, tx pg.Tx) error {
		v, err := schema.ReadVersions(ctx, tx)
		version = v.Applied
		return err
	})
	return version, err
}
