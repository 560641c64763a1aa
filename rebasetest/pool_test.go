package rebasetest_test

// With a pool, the helpers commit, and handlers open their own transactions.

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

// newPoolBench returns a bench without a transaction, whose database has one job.
func newPoolBench(t *testing.T, pool *pgxpool.Pool) *bench {
	t.Helper()
	b := &bench{T: t, pool: pool, queue: rebase.New(pool, &rebase.Options{Logger: pgtest.Logger(t)})}
	_, err := sendMail.Enqueue(t.Context(), b.queue, mail{"ada"}, nil)
	require.NoError(t, err)
	return b
}

func TestAChainOfHandlersThatUseThePoolRunsOneJobAtATime(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newPoolBench(t, pgtest.New(t))
	w := b.worker(func(ctx context.Context, job *rebase.Job, m mail) error {
		require.Equal(t, "running", query[string](b, b.pool, `select status from rebase.jobs where id = $1`, job.ID))
		return pgx.BeginFunc(ctx, b.pool, func(tx pgx.Tx) error {
			_, err := sendMail.EnqueueTx(ctx, b.queue, tx, mail{m.To + "+"}, nil)
			return errors.Join(err, job.CompleteTx(ctx, tx))
		})
	}, nil)
	for _, want := range [][]mail{{{"ada"}, {"ada+"}}, {{"ada"}, {"ada+"}, {"ada++"}}} {
		result := rebasetest.WorkOne(t, b.pool, w, sendMail)
		require.NoError(t, result.Err)
		require.Equal(t, rebase.EventSucceeded, result.Outcome)
		require.Equal(t, want, rebasetest.Payloads(t, b.pool, sendMail))
	}
	counts, err := b.queue.Count(t.Context(), rebase.Filter{})
	require.NoError(t, err)
	require.Equal(t, map[rebase.Status]int{rebase.StatusSucceeded: 2, rebase.StatusPending: 1}, counts)
	require.Zero(t, query[int](b, b.pool, `select count(*)::int from rebase.claims`))
}

// No helper holds a connection while a handler or a match function runs, or depends on the session's settings.
func TestEachHelperWorksWithAPoolOfOneConnection(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeSimpleProtocol} {
		b := newPoolBench(t, pgtest.NewWith(t, func(c *pgxpool.Config) {
			c.MaxConns = 1
			c.ConnConfig.DefaultQueryExecMode = mode
			c.ConnConfig.RuntimeParams["default_transaction_isolation"] = "serializable"
		}))
		w := b.worker(func(ctx context.Context, job *rebase.Job, _ mail) error {
			fmt.Fprint(job.Output(ctx), "run ")
			for _, name := range []string{"a", "b", "c"} {
				if err := job.Sleep(ctx, name, time.Hour); err != nil {
					return err
				}
			}
			err := pgx.BeginFunc(ctx, b.pool, func(tx pgx.Tx) error { return job.CompleteTx(ctx, tx) })
			fmt.Fprint(job.Output(ctx), "done")
			return err
		}, nil)
		rebasetest.Subscribe(t, b.pool, w)
		job := rebasetest.RequireEnqueued(t, b.pool, sendMail, func(mail) bool { return b.pool.Ping(t.Context()) == nil })
		rebasetest.RequireNotEnqueued(t, b.pool, resize)
		require.Equal(t, "a", rebasetest.WorkJob(t, b.pool, w, job).Awaits)
		require.Contains(t, b.failure(func(t rebasetest.TB) { rebasetest.WorkOne(t, b.pool, w, sendMail) }), `waits for "a"`)
		rebasetest.SkipWait(t, b.pool, job)
		rebasetest.WorkAll(t, b.pool, w)
		rebasetest.Advance(t, b.pool, time.Hour)
		require.Equal(t, "c", rebasetest.WorkOne(t, b.pool, w, sendMail).Awaits)
		require.Equal(t, rebase.StatusSucceeded, rebasetest.Finish(t, b.pool, w, sendMail, job.ID).Status)
		require.Equal(t, "run run run run done", rebasetest.Output(t, b.pool, job.ID))
	}
}

func TestOutcomesWithAPool(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, c := range map[string]struct {
		handle  func(context.Context, *bench, *rebase.Job) error
		outcome rebase.EventKind
		status  rebase.Status
	}{
		"a panic": {func(context.Context, *bench, *rebase.Job) error { panic("boom") }, rebase.EventFailed, rebase.StatusPending},
		"a CompleteTx that is rolled back": {func(ctx context.Context, b *bench, job *rebase.Job) error {
			tx, err := b.pool.Begin(ctx)
			require.NoError(b, err)
			return errors.Join(job.CompleteTx(ctx, tx), tx.Rollback(ctx))
		}, rebase.EventFailed, rebase.StatusPending},
		"a CompleteTx with database/sql": {func(ctx context.Context, b *bench, job *rebase.Job) error {
			db := stdlib.OpenDBFromPool(b.pool)
			defer db.Close()
			tx, err := db.BeginTx(ctx, nil)
			require.NoError(b, err)
			return errors.Join(job.CompleteTx(ctx, rebase.SQL(tx)), tx.Commit())
		}, rebase.EventSucceeded, rebase.StatusSucceeded},
		"a deferred constraint": {func(ctx context.Context, b *bench, job *rebase.Job) error {
			return pgx.BeginFunc(ctx, b.pool, func(tx pgx.Tx) error {
				_, err := tx.Exec(ctx, `create table t (n int unique deferrable initially deferred); insert into t values (1), (1)`)
				require.NoError(b, err)
				return job.CompleteTx(ctx, tx)
			})
		}, rebase.EventFailed, rebase.StatusPending},
		"a cancellation": {func(ctx context.Context, b *bench, job *rebase.Job) error {
			return b.queue.Cancel(ctx, job.ID, "no longer wanted")
		}, rebase.EventLeaseLost, rebase.StatusCancelled},
		"an interrupted statement": {func(ctx context.Context, b *bench, job *rebase.Job) error {
			return pgx.BeginFunc(ctx, b.pool, func(tx pgx.Tx) error {
				require.NoError(b, job.SaveTx(ctx, tx, 1))
				short, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
				defer cancel()
				_, err := tx.Exec(short, `select pg_sleep(1)`)
				return errors.Join(err, errBoom)
			})
		}, rebase.EventFailed, rebase.StatusPending},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newPoolBench(t, pgtest.New(t))
			w := b.worker(func(ctx context.Context, job *rebase.Job, _ mail) error { return c.handle(ctx, b, job) }, nil)
			result := rebasetest.WorkOne(t, b.pool, w, sendMail)
			require.Equal(t, c.outcome, result.Outcome, "%v", result.Err)
			stored, err := b.queue.Job(t.Context(), result.Job.ID)
			require.NoError(t, err)
			require.Equal(t, c.status, stored.Status)
		})
	}
}

func TestAResultWaitsForATransactionThatEndsAfterTheHandler(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	b := newPoolBench(t, r.Pool)
	tx := r.Begin(pgx.TxOptions{})
	w := b.worker(func(ctx context.Context, job *rebase.Job, _ mail) error { return job.CompleteTx(ctx, tx) }, nil)
	results := make(chan *rebasetest.Result, 1)
	go func() { results <- rebasetest.WorkOne(t, b.pool, w, sendMail) }()
	r.LockWaits(1)
	require.NoError(t, tx.Commit(t.Context()))
	require.Equal(t, rebase.EventSucceeded, await(t, results).Outcome)
}

func TestAHandlerThatLeavesItsTransactionOpenFailsTheTest(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBench(t)
	_, err := sendMail.Enqueue(t.Context(), b.queue, mail{"ada"}, nil)
	require.NoError(t, err)
	w := b.worker(func(ctx context.Context, job *rebase.Job, _ mail) error { return job.CompleteTx(ctx, b.tx) }, nil)
	require.Contains(t, b.failure(func(t rebasetest.TB) { rebasetest.WorkOne(t, b.pool, w, sendMail) }), "a transaction still locks the job")
}

// Listings rely on the order of these times.
func TestFinishWithAPoolAlsoAgesTheJobsThatHaveEnded(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newPoolBench(t, pgtest.New(t))
	later, err := sendMail.Enqueue(t.Context(), b.queue, mail{"bob"}, &rebase.EnqueueOptions{Delay: 24 * time.Hour})
	require.NoError(t, err)
	rebasetest.Finish(t, b.pool, b.worker(fine, nil), sendMail, later.ID)
	jobs := rebasetest.Enqueued(t, b.pool, sendMail)
	require.WithinDuration(t, jobs[0].CreatedAt, jobs[1].CreatedAt, time.Hour)
}

func TestInChoosesTheQueueOfAPool(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newNamedBench(t, pgtest.New(t))
	require.NoError(t, b.tx.Commit(t.Context()))
	for _, db := range []pgx.Tx{rebasetest.In(b.queue, b.pool), rebasetest.In(b.queue, nil), rebasetest.In(b.queue, rebasetest.In(b.queue, b.pool))} {
		require.Equal(t, []mail{{"ada"}}, rebasetest.Payloads(t, db, sendMail))
		_, err := sendMail.EnqueueTx(t.Context(), b.queue, db, mail{"bob"}, nil)
		require.ErrorContains(t, err, "its result is not a transaction")
	}
	require.Contains(t, b.failure(func(t rebasetest.TB) { rebasetest.RequireEnqueued(t, b.pool, sendMail) }), otherQueues)
	require.Equal(t, rebase.EventSucceeded, rebasetest.WorkOne(t, b.pool, b.worker(fine, nil), sendMail).Outcome)
}

func TestFailuresWithAPool(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBench(t)
	w := b.worker(fine, nil)
	uncommitted := &rebase.Job{ID: b.mail("ada", nil), Task: string(sendMail)}
	closed := pgtest.New(t)
	closed.Close()
	for name, call := range map[string]func(rebasetest.TB, rebasetest.DB){
		"RequireEnqueued": func(t rebasetest.TB, db rebasetest.DB) { rebasetest.RequireEnqueued(t, db, sendMail) },
		"WorkOne":         func(t rebasetest.TB, db rebasetest.DB) { rebasetest.WorkOne(t, db, w, sendMail) },
		"WorkJob":         func(t rebasetest.TB, db rebasetest.DB) { rebasetest.WorkJob(t, db, w, uncommitted) },
		"Finish":          func(t rebasetest.TB, db rebasetest.DB) { rebasetest.Finish(t, db, w, sendMail, uncommitted.ID) },
		"Output":          func(t rebasetest.TB, db rebasetest.DB) { rebasetest.Output(t, db, uncommitted.ID) },
		"CheckPath":       func(t rebasetest.TB, db rebasetest.DB) { rebasetest.CheckPath(t, db, uncommitted, "x") },
	} {
		failure := func(db rebasetest.DB) string { return b.failure(func(t rebasetest.TB) { call(t, db) }) }
		require.Regexp(t, "the pool (sees no job|doesn't see it)", failure(b.pool), name)
		require.Contains(t, failure(closed), "closed pool", name)
		require.Equal(t, "rebasetest: nil db", failure(nil), name)
		require.Equal(t, "rebasetest: nil db", failure((*pgxpool.Pool)(nil)), name)
	}
}
