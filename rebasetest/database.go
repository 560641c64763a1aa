package rebasetest

import (
	"context"
	"errors"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/upkeep/replace"
)

// The helpers send all statements through a database. With a pool, each read or change is a short transaction, and no
// connection is held while the user's code runs. In the test's transaction, savepoints replace these transactions.

// DB is the database of a test: a *pgxpool.Pool or a pgx.Tx.
//
// With a pool, the helpers commit their changes, and handlers can use any connection. The helpers run and change all
// jobs that they find, so the test needs a database of its own.
//
// With a transaction, the helpers commit nothing, so tests can share a database. No other connection sees the test's
// jobs, so the code under test must also use that transaction.
type DB interface {
	Begin(context.Context) (pgx.Tx, error)
}

// A database is a DB with the queue that the test has chosen.
type database struct {
	DB
	tx     pgx.Tx  // the test's transaction, or nil for a pool
	queue  pg.Pool // in the zero value, the schema is "rebase"
	chosen bool    // a worker or In has named the queue
}

// open returns the database for db. If w is not nil, the queue is that of the worker.
func open(t TB, db DB, w *rebase.Worker) database {
	t.Helper()
	if pool, isPool := db.(*pgxpool.Pool); db == nil || isPool && pool == nil {
		t.Fatalf("rebasetest: nil db")
	}
	d := database{DB: db}
	if in, ok := db.(inQueue); ok {
		d = database{DB: in.db, queue: in.queue, chosen: true}
	}
	d.tx, _ = d.DB.(pgx.Tx)
	if w != nil {
		d.queue, _ = bridge.Queue(bridge.QueueOf(w))
		d.chosen = true
	}
	return d
}

func (d database) commits() bool { return d.tx == nil }

// String returns the subject for a message that reports which jobs exist.
func (d database) String() string {
	if d.commits() {
		return "the pool"
	}
	return "this transaction"
}

// pgx does not release a savepoint that it has rolled back. Each such savepoint would slow all later statements,
// because PostgreSQL searches the open ones whenever it checks the visibility of a row.
const (
	savepointSQL = `savepoint rebasetest`
	releaseSQL   = `release savepoint rebasetest`
	undoSQL      = `rollback to savepoint rebasetest; ` + releaseSQL
)

// readCommittedSQL overrides the default of the test's role.
const readCommittedSQL = `set transaction isolation level read committed`

// read calls f, and then undoes its changes, locks and settings.
func (d database) read(ctx context.Context, f func(pg.Tx) error) error {
	if d.commits() {
		raw, err := d.Begin(ctx)
		if err != nil {
			return err
		}
		defer raw.Rollback(context.WithoutCancel(ctx))
		tx := d.queue.Join(raw)
		if _, err := tx.Exec(ctx, readCommittedSQL); err != nil {
			return err
		}
		return f(tx)
	}
	tx := d.queue.Join(d.tx)
	if _, err := tx.Exec(ctx, savepointSQL); err != nil {
		return err
	}
	err := f(tx)
	_, undoErr := tx.Exec(context.WithoutCancel(ctx), undoSQL)
	return errors.Join(err, undoErr)
}

// query is read for statements.
func (d database) query(ctx context.Context, all ...pg.Statement) error {
	return d.read(ctx, func(tx pg.Tx) error { return exec(ctx, tx, all...) })
}

// excludeUpkeepSQL keeps running workers from applying replacements and making passes, which the helpers do without
// these locks. Advance also needs that, or a worker could copy a time from one table to another while only one of them
// has moved. In a test's transaction, the locks would make parallel tests wait for each other.
const excludeUpkeepSQL = `select pg_advisory_xact_lock(` + schema.ReplaceLock + `, 0), pg_advisory_xact_lock(` + schema.PassLock + `, 0)`

// change calls f, and keeps its changes unless it returns an error. With a pool, it commits them.
func (d database) change(ctx context.Context, f func(pg.Tx) error) error {
	return pgx.BeginFunc(ctx, d.DB, func(raw pgx.Tx) error {
		tx := d.queue.Join(raw)
		if d.commits() {
			if err := exec(ctx, tx, pg.Statement{SQL: readCommittedSQL}, pg.Statement{SQL: excludeUpkeepSQL}); err != nil {
				return err
			}
		}
		return f(tx)
	})
}

// reader returns the function with which a handler's Queue reads. A handler may call it from several goroutines.
func (d database) reader() pg.Reader {
	var mu sync.Mutex
	return func(ctx context.Context, all ...pg.Statement) error {
		mu.Lock()
		defer mu.Unlock()
		if err := ctx.Err(); err != nil {
			return err
		}
		return d.query(context.WithoutCancel(ctx), all...) // an interrupted statement would end the test's connection
	}
}

// exec runs a worker's statements in the transaction.
func exec(ctx context.Context, tx pg.Tx, all ...pg.Statement) error {
	return tx.Schema.AdviseCaller(pg.Run(ctx, tx, all...))
}

// readJobs returns the jobs for which a condition on the row j holds.
func readJobs(ctx context.Context, tx pg.Tx, where string, args ...any) ([]*rebase.Job, error) {
	st := pg.Statement{SQL: `select ` + schema.JobView + ` from rebase.jobs j where ` + where, Args: args}
	jobs, err := bridge.ReadJobs(st, func(st pg.Statement) error { return exec(ctx, tx, st) })
	return jobs.([]*rebase.Job), err
}

// job returns the job with the id and the task, or nil.
func (d database) job(ctx context.Context, task string, id int64) (job *rebase.Job, err error) {
	err = d.read(ctx, func(tx pg.Tx) error {
		jobs, err := readJobs(ctx, tx, `j.id = $1 and j.task = $2`, id, task)
		if len(jobs) > 0 {
			job = jobs[0]
		}
		return err
	})
	return job, err
}

// applyReplacements applies the task's enqueues with Replace or Debounce to its jobs.
func applyReplacements(ctx context.Context, tx pg.Tx, task string) error {
	db := replace.DB{InTest: true, Round: func(ctx context.Context, all ...pg.Statement) error {
		return tx.Savepoint(ctx, func(tx pg.Tx) error { return exec(ctx, tx, all...) })
	}}
	var rejected error
	_, err := db.All(ctx, task, "", func(_ string, err error) { rejected = err })
	return errors.Join(err, rejected)
}
