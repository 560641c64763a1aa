package details

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/pg/sqltx"
)

// A handler stores its steps and waits through the application's pool. Each call is one round trip to a function of schema/steps.sql.
// The statements work under any search_path.

// LostState is the SQLSTATE with which these functions report that the attempt no longer holds its job.
const LostState = "RB001"

// Steps reads and writes the steps of one attempt.
type Steps struct {
	Job, Token int64
	Pool       pg.Pool
	Tx         pgx.Tx // the transaction of a test, which replaces the pool; nil in a worker

	mu sync.Mutex // guards Tx
}

// A Key identifies a step, or the nth wait of a name.
type Key struct {
	Wait bool
	Name string
	N    int
}

const storedSQL = `select * from rebase.stored_steps($1::pg_catalog.int8)`

// Stored returns the values of all steps and waits. That of an open wait is nil.
func (s *Steps) Stored(ctx context.Context) (map[Key][]byte, error) {
	all := map[Key][]byte{}
	var k Key
	var value []byte
	read := pg.Each(func() {
		all[k] = value
		value = nil
	}, &k.Wait, &k.Name, &k.N, &value)
	return all, s.run(ctx, pg.Statement{SQL: storedSQL, Args: []any{s.Job}, Rows: read})
}

const storeSQL = `select rebase.store_step($1::pg_catalog.int8, $2::pg_catalog.int8, $3::pg_catalog.text, $4::pg_catalog.text)`

func (s *Steps) store(name string, value []byte) pg.Statement {
	return pg.Statement{SQL: storeSQL, Args: []any{s.Job, s.Token, name, string(value)}}
}

// Store calls f, and stores its value.
func (s *Steps) Store(ctx context.Context, name string, f func(context.Context) ([]byte, error)) error {
	value, err := f(ctx)
	if err != nil {
		return err
	}
	ctx, stop := lingering(ctx)
	defer stop()
	return s.run(ctx, s.store(name, value))
}

// StoreTx calls f in a transaction that also stores its value.
func (s *Steps) StoreTx(ctx context.Context, name string, f func(context.Context, pgx.Tx) ([]byte, error)) error {
	call := func(ctx context.Context, tx pgx.Tx) (pg.Statement, error) {
		lent := &stepTx{tx}
		defer func() { lent.Tx = sqltx.New(endedTx{}, nil) }()
		value, err := f(ctx, lent)
		return s.store(name, value), err
	}
	if s.Tx != nil {
		return s.savepoint(ctx, call)
	}
	commitCtx, stop := lingering(ctx)
	defer stop()
	return s.Pool.Transact(ctx, commitCtx, func(tx pgx.Tx) (pg.Statement, error) { return call(ctx, tx) })
}

// lingering returns a context that ends a little later than ctx. A step that finishes during a shutdown is then still stored.
func lingering(ctx context.Context) (_ context.Context, stop func()) {
	later, cancel := context.WithCancel(context.WithoutCancel(ctx))
	unwatch := context.AfterFunc(ctx, func() { time.AfterFunc(3*time.Second, cancel) })
	return later, func() {
		unwatch()
		cancel()
	}
}

// A stepTx is the transaction that a step gets. A commit would separate the step's changes from its value.
type stepTx struct{ pgx.Tx }

func (*stepTx) Commit(context.Context) error {
	return errors.New("rebase: StepTx commits the transaction; its function must not")
}

// An endedTx replaces the transaction when the step has returned, because its connection then belongs to the pool.
type endedTx struct{}

func (endedTx) QueryContext(context.Context, string, ...any) (*sql.Rows, error) {
	return nil, pgx.ErrTxClosed
}

const awaitSQL = `
select outcome, remaining
from rebase.await($1::pg_catalog.int8, $2::pg_catalog.int8, $3::pg_catalog.text, $4::pg_catalog.int8, $5::pg_catalog.interval, $6::pg_catalog.bool)`

// Await begins or continues a wait. The outcome is [v] after a signal, and [] after the timeout. It is nil if the job must wait.
func (s *Steps) Await(ctx context.Context, k Key, timeout time.Duration, sleeps bool) (outcome []byte, remaining time.Duration, err error) {
	var us *int64
	err = s.run(ctx, pg.Statement{SQL: awaitSQL, Args: []any{s.Job, s.Token, k.Name, k.N, pg.Interval(timeout), sleeps}, Rows: pg.Scan(&outcome, &us)})
	return outcome, pg.Microseconds(us), err
}

const reopenWaitSQL = `select rebase.reopen_wait($1::pg_catalog.int8, $2::pg_catalog.int8, $3::pg_catalog.text, $4::pg_catalog.int8)`

// Reopen removes the outcome of a wait.
func (s *Steps) Reopen(ctx context.Context, k Key) error {
	return s.run(ctx, pg.Statement{SQL: reopenWaitSQL, Args: []any{s.Job, s.Token, k.Name, k.N}})
}

func (s *Steps) run(ctx context.Context, st pg.Statement) error {
	if s.Tx == nil {
		return s.Pool.Trip(ctx, st)
	}
	return s.savepoint(ctx, func(context.Context, pgx.Tx) (pg.Statement, error) { return st, nil })
}

// savepoint calls f, and runs the statement that it returns, in a savepoint of the test's transaction. Steps of several goroutines run
// one at a time. The context shows whether a step around this one already holds the lock.
func (s *Steps) savepoint(ctx context.Context, f func(context.Context, pgx.Tx) (pg.Statement, error)) error {
	if ctx.Value(s) == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		ctx = context.WithValue(ctx, s, true)
	}
	whole := context.WithoutCancel(ctx) // an interrupted statement would end the test's connection
	return pgx.BeginFunc(whole, s.Tx, func(tx pgx.Tx) error {
		st, err := f(ctx, tx)
		if err != nil {
			return err
		}
		rows, err := tx.Query(whole, st.SQL, st.Args...)
		if err != nil {
			return err
		}
		if st.Rows != nil {
			return st.Rows(rows)
		}
		rows.Close()
		return rows.Err()
	})
}

// SignalSQL sends the signal $2 with the value $3 to the job $1. $4 is the NotifyMode.
const SignalSQL = `select rebase.signal($1::pg_catalog.int8, $2::pg_catalog.text, $3::pg_catalog.text::pg_catalog.jsonb, $4::pg_catalog.int4)`

// ListSQL returns the steps, waits and signals of the job $1 in the order of their times. A value of more than $2 bytes is null.
const ListSQL = `
select e.kind, e.name, e.at, e.deadline, e.sleeps, e.value is not null, coalesce(octet_length(v.text), 0), case when octet_length(v.text) <= $2 then v.text end
from rebase.steps e
cross join lateral (select (case when e.kind = 'wait' then e.value -> 0 else e.value end)::text offset 0) v (text)
where e.job = $1
order by e.at, e.n`

// AwaitedSQL returns the name for which the job $1 waits if its run_at is $2, and the number of its unfinished children, at most $3.
const AwaitedSQL = `
select c.awaits, (
  select count(*) from (
    select from rebase.details d
    where c.awaits = '' and d.parent = $1 and not d.ended and (select j.finished_at is null from rebase.jobs j where j.id = d.id)
    limit $3) k)
from rebase.conditions c
where c.id = $1 and c.due = $2 and c.awaits is not null`
