package sqltest_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/jmoiron/sqlx"
	_ "github.com/lib/pq"
	"github.com/stretchr/testify/require"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m, "gorm.io/gorm/internal/lru.NewLRU[...].func1") } // of PrepareStmt

// each runs the test with the transactions of database/sql, sqlx and GORM on pgx, and with those of
// database/sql on lib/pq.
func each(t *testing.T, f func(t *testing.T, pool *pgxpool.Pool, q *rebase.Queue, begin func() (tx rebase.SQLTx, commit, rollback func() error))) {
	for _, name := range []string{"database/sql", "sqlx", "gorm", "lib/pq"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.New(t)
			db := open(t, name, pool)
			t.Cleanup(func() { require.NoError(t, db.Close()) })
			f(t, pool, rebase.New(pool, &rebase.Options{Logger: pgtest.Logger(t)}), func() (rebase.SQLTx, func() error, func() error) {
				if name == "gorm" {
					g, err := gorm.Open(postgres.New(postgres.Config{Conn: db}), nil)
					require.NoError(t, err)
					tx := g.WithContext(t.Context()).Begin()
					require.NoError(t, tx.Error)
					return tx.Statement.ConnPool, func() error { return tx.Commit().Error }, func() error { return tx.Rollback().Error }
				}
				if name == "sqlx" {
					tx, err := sqlx.NewDb(db, "pgx").BeginTxx(t.Context(), nil)
					require.NoError(t, err)
					return tx, tx.Commit, tx.Rollback
				}
				tx, err := db.BeginTx(t.Context(), nil)
				require.NoError(t, err)
				return tx, tx.Commit, tx.Rollback
			})
		})
	}
}

func open(t *testing.T, name string, pool *pgxpool.Pool) *sql.DB {
	if name != "lib/pq" {
		return stdlib.OpenDBFromPool(pool)
	}
	db, err := sql.Open("postgres", pgtest.URL(t, pool))
	require.NoError(t, err)
	return db
}

func count(t *testing.T, pool *pgxpool.Pool, where string) (n int) {
	t.Helper()
	require.NoError(t, pool.QueryRow(t.Context(), "select count(*) from rebase.jobs where "+where).Scan(&n))
	return n
}

func TestEnqueueTxWithSQLIsPartOfTheTransaction(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, pool *pgxpool.Pool, q *rebase.Queue, begin func() (rebase.SQLTx, func() error, func() error)) {
		tx, _, rollback := begin()
		_, err := q.EnqueueTx(t.Context(), rebase.SQL(tx), "a", map[string]int{"n": 1}, nil)
		require.NoError(t, err)
		require.NoError(t, rollback())
		require.Zero(t, count(t, pool, "true"))

		tx, commit, _ := begin()
		made, err := q.EnqueueTx(t.Context(), rebase.SQL(tx), "a", map[string]int{"n": 1}, &rebase.EnqueueOptions{Lane: "l", Meta: map[string]string{"k": "v"}, MaxAttempts: 7})
		require.NoError(t, err)
		require.NoError(t, commit())
		job, err := q.Job(t.Context(), made.ID)
		require.NoError(t, err)
		require.JSONEq(t, `{"n":1}`, string(job.Payload))
		require.Equal(t, "l", job.Lane)
		require.Equal(t, 7, job.MaxAttempts)
		require.Equal(t, map[string]string{"k": "v"}, job.Meta)
	})
}

// An option that is not set is null in the table, whatever the driver makes of a typed nil.
func TestEnqueueTxWithSQLStoresWhatEnqueueStoresForEveryOption(t *testing.T) {
	t.Parallel()
	// take removes the job and returns its row, with the run time as a distance from the enqueue.
	const takeSQL = `
delete from rebase.jobs
where id = $1
returning to_jsonb(jobs) - array['id', 'run_at', 'created_at', 'updated_at'] ||
  jsonb_build_object('run_at', case when run_at < '2931-01-01' then (run_at - created_at)::text else run_at::text end)`
	options := map[string]*rebase.EnqueueOptions{
		"none": nil, "delay": {Delay: time.Hour}, "run time": {RunAt: time.Date(2931, 2, 3, 4, 5, 6, 7000, time.UTC)}, "attempts": {MaxAttempts: 7},
		"key": {IdempotencyKey: "k"}, "lane": {Lane: "l"}, "meta": {Meta: map[string]string{"k": "v"}},
		"all": {Delay: time.Hour, MaxAttempts: 7, IdempotencyKey: "ключ", Lane: "l", Meta: map[string]string{"k": "v"}},
	}
	each(t, func(t *testing.T, pool *pgxpool.Pool, q *rebase.Queue, begin func() (rebase.SQLTx, func() error, func() error)) {
		take := func(id int64) (row string) {
			require.NoError(t, pool.QueryRow(t.Context(), takeSQL, id).Scan(&row))
			return row
		}
		for name, opts := range options {
			tx, commit, _ := begin()
			first, err := q.EnqueueTx(t.Context(), rebase.SQL(tx), name, "p", opts)
			require.NoError(t, err)
			second, err := q.EnqueueTx(t.Context(), rebase.SQL(tx), name, "p", opts)
			require.NoError(t, err)
			require.Equal(t, opts != nil && opts.IdempotencyKey != "", second.Duplicate, name)
			require.NoError(t, commit())
			row := take(first.ID)
			want, err := q.Enqueue(t.Context(), name, "p", opts)
			require.NoError(t, err)
			require.Equal(t, take(want.ID), row, name)
		}
	})
}

func TestEnqueueTxWithSQLTellsDuplicates(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, pool *pgxpool.Pool, q *rebase.Queue, begin func() (rebase.SQLTx, func() error, func() error)) {
		tx, commit, _ := begin()
		opts := &rebase.EnqueueOptions{IdempotencyKey: "k"}
		one, err := q.EnqueueTx(t.Context(), rebase.SQL(tx), "a", 1, opts)
		require.NoError(t, err)
		two, err := q.EnqueueTx(t.Context(), rebase.SQL(tx), "a", 2, opts)
		require.NoError(t, err)
		require.NoError(t, commit())
		require.Equal(t, rebase.Enqueued{ID: one.ID, Duplicate: true}, two)
		require.Equal(t, 1, count(t, pool, "true"))
	})
}

func TestEnqueueTxWithSQLRefusesBeforeAnySQL(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, pool *pgxpool.Pool, q *rebase.Queue, begin func() (rebase.SQLTx, func() error, func() error)) {
		tx, commit, _ := begin()
		_, err := q.EnqueueTx(t.Context(), rebase.SQL(tx), "a", "\x00", nil)
		_, ok := errors.AsType[*rebase.PayloadError](err)
		require.True(t, ok, "%v", err)
		_, err = q.EnqueueTx(t.Context(), rebase.SQL(tx), "a", "fine", nil)
		require.NoError(t, err)
		require.NoError(t, commit())
		require.Equal(t, 1, count(t, pool, "true"))
	})
}

func TestCompleteTxWithSQLIsOneCommitWithTheEffect(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, pool *pgxpool.Pool, q *rebase.Queue, begin func() (rebase.SQLTx, func() error, func() error)) {
		_, err := pool.Exec(t.Context(), "create table effect (id bigint)")
		require.NoError(t, err)
		effect := func(ctx context.Context, tx rebase.SQLTx, id int64) error {
			rows, err := tx.QueryContext(ctx, "insert into effect values ($1) returning id", id)
			if err != nil {
				return err
			}
			return rows.Close()
		}
		w := rebase.NewWorker(q, nil)
		w.Register("commit", func(ctx context.Context, job *rebase.Job) error {
			tx, commit, _ := begin()
			if err := errors.Join(effect(ctx, tx, job.ID), job.CompleteTx(ctx, rebase.SQL(tx))); err != nil {
				return err
			}
			return commit()
		}, nil)
		w.Register("rollback", func(ctx context.Context, job *rebase.Job) error {
			tx, _, rollback := begin()
			return errors.Join(effect(ctx, tx, job.ID), job.CompleteTx(ctx, rebase.SQL(tx)), rollback())
		}, nil)
		committed, err := q.Enqueue(t.Context(), "commit", nil, nil)
		require.NoError(t, err)
		rolledBack, err := q.Enqueue(t.Context(), "rollback", nil, &rebase.EnqueueOptions{MaxAttempts: 1})
		require.NoError(t, err)
		_, err = w.RunOnce(t.Context())
		require.NoError(t, err)

		job, err := q.Job(t.Context(), committed.ID)
		require.NoError(t, err)
		require.Equal(t, rebase.StatusSucceeded, job.Status)
		job, err = q.Job(t.Context(), rolledBack.ID)
		require.NoError(t, err)
		require.Equal(t, rebase.StatusFailed, job.Status)
		require.Contains(t, job.LastError, "the transaction of CompleteTx was not committed")
		var ids []int64
		require.NoError(t, pool.QueryRow(t.Context(), "select array_agg(id) from effect").Scan(&ids))
		require.Equal(t, []int64{committed.ID}, ids)
	})
}

// Guarantee 7: outside a transaction the job would end although its effect can still be rolled back.
func TestCompleteTxAcceptsOnlyATransaction(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"pgx", "lib/pq"} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.New(t)
			db := open(t, driver, pool)
			t.Cleanup(func() { require.NoError(t, db.Close()) })
			conn, err := db.Conn(t.Context())
			require.NoError(t, err)
			defer conn.Close()
			q := rebase.New(pool, &rebase.Options{Logger: pgtest.Logger(t)})
			w := rebase.NewWorker(q, nil)
			w.Register("t", func(ctx context.Context, job *rebase.Job) error {
				for _, outside := range []rebase.SQLTx{db, sqlx.NewDb(db, "pgx"), conn, wrapped{db}} {
					bad, ok := errors.AsType[*rebase.PayloadError](job.CompleteTx(ctx, rebase.SQL(outside)))
					require.True(t, ok, "%T", outside)
					require.Equal(t, "tx", bad.Field)
					require.Contains(t, bad.Reason, fmt.Sprintf("%T", outside))
				}
				require.Zero(t, count(t, pool, "status = 'succeeded'"))
				tx, err := db.BeginTx(ctx, nil)
				require.NoError(t, err)
				require.NoError(t, job.CompleteTx(ctx, rebase.SQL(wrapped{tx})))
				return tx.Commit()
			}, nil)
			_, err = q.Enqueue(t.Context(), "t", nil, nil)
			require.NoError(t, err)
			_, err = w.RunOnce(t.Context())
			require.NoError(t, err)
			require.Equal(t, 1, count(t, pool, "status = 'succeeded'"))
		})
	}
}

// wrapped has only the one method, like the types of services that hide their database.
type wrapped struct{ rebase.SQLTx }

// *sql.Tx has the methods that SQLTx requires.
var _ rebase.SQLTx = (*sql.Tx)(nil)
