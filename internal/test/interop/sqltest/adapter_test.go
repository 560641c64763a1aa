package sqltest_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/rebasetest"
)

const (
	hello     rebase.Task[string]  = "hello"
	greet     rebase.Task[string]  = "greet"
	forget    rebase.Task[string]  = "forget"
	saidHello rebase.Topic[string] = "said.hello"
)

// A service without a pgx.Tx uses what a service on pgx uses: single jobs and batches, keys, cancellations, events, completions and
// the helpers for tests, all in one transaction.
func TestAServiceOnDatabaseSQLCanUseEverything(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, pool *pgxpool.Pool, q *rebase.Queue, begin func() (rebase.SQLTx, func() error, func() error)) {
		ctx := t.Context()
		subscriber := rebase.NewWorker(q, nil)
		saidHello.Subscribe(subscriber, greet)
		hello.Failed().Subscribe(subscriber, forget)
		_, err := subscriber.RunOnce(ctx)
		require.NoError(t, err)

		original, commit, _ := begin()
		tx := rebase.SQL(original)
		_, err = hello.EnqueueTx(ctx, q, tx, "a", nil)
		require.NoError(t, err)
		_, err = hello.EnqueueTx(ctx, q, tx, "b", &rebase.EnqueueOptions{Delay: time.Hour, Lane: "l", Meta: map[string]string{"k": "v"}, MaxAttempts: 7})
		require.NoError(t, err)
		later := &rebase.EnqueueOptions{RunAt: time.Now().Add(time.Hour)}
		many, err := q.EnqueueManyTx(ctx, tx, []rebase.Item{hello.Item("c", nil), hello.Item("d", later), hello.Item("quote \" \\ {,} ' é", nil)})
		require.NoError(t, err)
		key := &rebase.EnqueueOptions{IdempotencyKey: "k", Meta: map[string]string{"a": "b"}}
		keyed, err := q.EnqueueManyTx(ctx, tx, []rebase.Item{hello.Item("e", key), hello.Item("f", key), hello.Item("g", later)})
		require.NoError(t, err)
		require.Equal(t, []rebase.Enqueued{keyed[0], {ID: keyed[0].ID, Duplicate: true}, keyed[2]}, keyed)
		require.NoError(t, q.CancelTx(ctx, tx, many[0].ID, "no"))
		require.ErrorIs(t, q.CancelTx(ctx, tx, 4711, "no"), rebase.ErrNotFound)
		full := rebase.Schedule{ID: "kept", Cron: "0 3 ? * MON", Zone: "Europe/Berlin", Window: time.Minute, Task: "report",
			Payload: "é", Meta: map[string]string{"k": "v"}, MaxAttempts: 4, NoOverlap: true}
		require.NoError(t, q.SetScheduleTx(ctx, tx, full))
		require.NoError(t, q.SetScheduleTx(ctx, tx, rebase.Schedule{ID: "gone", Every: time.Hour, Task: "report"}))
		require.NoError(t, q.DeleteScheduleTx(ctx, tx, "gone"))
		require.ErrorIs(t, q.DeleteScheduleTx(ctx, tx, "gone"), rebase.ErrNotFound)
		var stored string
		require.NoError(t, tx.QueryRow(ctx, `select concat_ws(' ', id, cron, payload, meta, spread, no_overlap, next_run_at > now()) from rebase.schedules`).Scan(&stored))
		require.Equal(t, `kept 0 3 * * MON "é" {"k": "v"} 00:01:00 t t`, stored)
		n, err := saidHello.PublishTx(ctx, q, tx, "hi", nil)
		require.NoError(t, err)
		require.Equal(t, 1, n)

		job := rebasetest.RequireEnqueued(t, tx, hello, func(s string) bool { return s == "b" })
		require.Equal(t, 7, job.MaxAttempts)
		require.Equal(t, map[string]string{"k": "v"}, job.Meta)
		require.Equal(t, []string{"a", "b", "c", "d", "quote \" \\ {,} ' é", "e", "g"}, rebasetest.Payloads(t, tx, hello))
		require.Equal(t, []string{"hi"}, rebasetest.Payloads(t, tx, greet))
		w := rebase.NewWorker(q, nil)
		hello.Handle(w, func(ctx context.Context, job *rebase.Job, s string) error {
			if s == "b" {
				return errors.New("greylisted")
			}
			return job.CompleteTx(ctx, tx)
		}, nil)
		require.Equal(t, rebase.EventSucceeded, rebasetest.WorkOne(t, tx, w, hello).Outcome)
		require.Equal(t, rebase.EventFailed, rebasetest.WorkJob(t, tx, w, job).Outcome)

		inner, err := tx.Begin(ctx)
		require.NoError(t, err)
		_, err = hello.EnqueueTx(ctx, q, inner, "taken back", nil)
		require.NoError(t, err)
		require.NoError(t, inner.Rollback(ctx))
		require.ErrorIs(t, inner.Commit(ctx), pgx.ErrTxClosed)
		require.Error(t, tx.Commit(ctx), "it belongs to the caller")
		require.NoError(t, commit())
		require.Zero(t, count(t, pool, `payload = '"taken back"'`))

		cancelled, err := q.CancelAll(ctx, rebase.Filter{Task: string(hello), Lane: "l"}, "not needed")
		require.NoError(t, err)
		require.Equal(t, 1, cancelled)
		operateOnMany(t, q)
	})
}

// operateOnMany continues with two cancelled jobs of hello, two that are due later, and a pending job of greet.
func operateOnMany(t *testing.T, q *rebase.Queue) {
	ctx := t.Context()
	deleted, err := q.DeleteAll(ctx, rebase.Filter{Status: rebase.StatusCancelled})
	require.NoError(t, err)
	require.Equal(t, 2, deleted)
	due, err := q.RunNow(ctx, rebase.Filter{Task: string(hello)})
	require.NoError(t, err)
	require.Equal(t, 2, due)
	w := rebase.NewWorker(q, nil)
	greet.Handle(w, func(context.Context, *rebase.Job, string) error { return rebase.Permanent(errors.New("no address")) }, nil)
	_, err = w.RunOnce(ctx)
	require.NoError(t, err)
	redriven, err := q.Redrive(ctx, rebase.Filter{Task: string(greet)}, 0)
	require.NoError(t, err)
	require.Equal(t, 1, redriven)
}

// A handler commits its changes and the end of its job together. If it rolls back, the job has not ended.
func TestAHandlerOnDatabaseSQLCompletesItsJob(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, pool *pgxpool.Pool, q *rebase.Queue, begin func() (rebase.SQLTx, func() error, func() error)) {
		w := rebase.NewWorker(q, &rebase.WorkerOptions{Backoff: func(int) time.Duration { return 10 * time.Millisecond }})
		hello.Handle(w, func(ctx context.Context, job *rebase.Job, _ string) error {
			tx, commit, rollback := begin()
			if err := job.CompleteTx(ctx, rebase.SQL(tx)); err != nil {
				return errors.Join(err, rollback())
			}
			if job.Attempts == 1 {
				return errors.Join(errors.New("a later step failed"), rollback())
			}
			return commit()
		}, nil)
		made, err := hello.Enqueue(t.Context(), q, "a", nil)
		require.NoError(t, err)
		_, err = w.RunOnce(t.Context())
		require.NoError(t, err)
		job, err := q.Job(t.Context(), made.ID)
		require.NoError(t, err)
		require.Equal(t, rebase.StatusSucceeded, job.Status)
		require.Equal(t, 2, job.Attempts)
	})
}

// A pool would commit each statement alone.
func TestAPoolIsNotATransaction(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, pool *pgxpool.Pool, q *rebase.Queue, begin func() (rebase.SQLTx, func() error, func() error)) {
		db := stdlib.OpenDBFromPool(pool)
		t.Cleanup(func() { require.NoError(t, db.Close()) })
		conn, err := db.Conn(t.Context())
		require.NoError(t, err)
		defer conn.Close()
		g, err := gorm.Open(postgres.New(postgres.Config{Conn: db}), nil)
		require.NoError(t, err)
		prepared, err := gorm.Open(postgres.New(postgres.Config{Conn: db}), &gorm.Config{PrepareStmt: true})
		require.NoError(t, err)
		for _, tx := range []rebase.SQLTx{db, conn, sqlx.NewDb(db, "pgx"), g.Statement.ConnPool, prepared.Statement.ConnPool} {
			_, err = hello.EnqueueTx(t.Context(), q, rebase.SQL(tx), "a", nil)
			refused, ok := errors.AsType[*rebase.PayloadError](err)
			require.True(t, ok, "%T: %v", tx, err)
			require.Equal(t, "tx", refused.Field)
		}
		require.Zero(t, count(t, pool, "true"))
	})
}

// The transactions of a service run at the same time. The race detector finds what they share.
func TestTransactionsOfDatabaseSQLShareNothing(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, _ *pgxpool.Pool, q *rebase.Queue, begin func() (rebase.SQLTx, func() error, func() error)) {
		errs, start := make(chan error), make(chan struct{})
		for range 4 {
			tx, commit, _ := begin()
			go func() {
				<-start
				_, err := q.EnqueueManyTx(t.Context(), rebase.SQL(tx), []rebase.Item{hello.Item("a", nil), hello.Item("b", &rebase.EnqueueOptions{RunAt: time.Now()})})
				errs <- errors.Join(err, commit())
			}()
		}
		close(start)
		for range 4 {
			require.NoError(t, <-errs)
		}
	})
}

// Guarantee 1: two savepoints of one transaction are rolled back, the later one first.
func TestEachSavepointTakesBackItsOwnJobs(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, pool *pgxpool.Pool, q *rebase.Queue, begin func() (rebase.SQLTx, func() error, func() error)) {
		original, commit, _ := begin()
		outer, err := rebase.SQL(original).Begin(t.Context())
		require.NoError(t, err)
		_, err = hello.EnqueueTx(t.Context(), q, outer, "taken back", nil)
		require.NoError(t, err)
		inner, err := rebase.SQL(original).Begin(t.Context())
		require.NoError(t, err)
		require.NoError(t, inner.Rollback(t.Context()))
		require.NoError(t, outer.Rollback(t.Context()))
		require.NoError(t, commit())
		require.Zero(t, count(t, pool, "true"))
	})
}

// A batch of one task without options has a statement of its own.
func TestABatchWithoutOptionsKeepsItsOrderAndItsTexts(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, _ *pgxpool.Pool, q *rebase.Queue, begin func() (rebase.SQLTx, func() error, func() error)) {
		texts := []string{"z", `quote " \ {,} ' é`, "NULL", ""}
		var items []rebase.Item
		for _, text := range texts {
			items = append(items, hello.Item(text, nil))
		}
		tx, commit, _ := begin()
		made, err := q.EnqueueManyTx(t.Context(), rebase.SQL(tx), items)
		require.NoError(t, err)
		require.Equal(t, []rebase.Enqueued{{ID: 1}, {ID: 2}, {ID: 3}, {ID: 4}}, made)
		require.Equal(t, texts, rebasetest.Payloads(t, rebase.SQL(tx), hello))
		require.NoError(t, commit())
	})
}
