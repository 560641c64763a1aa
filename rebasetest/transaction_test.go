package rebasetest_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

// The handler and the bookkeeping share the test's transaction. Effects, CompleteTx and failed statements have the same
// results as on the handler's own connection, and other sessions see nothing.

// effect writes in the handler's transaction, which is a savepoint here and a real transaction in a service.
func effect(ctx context.Context, tx pgx.Tx, complete *rebase.Job) error {
	return pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "insert into effects values ($1)", "done"); err != nil {
			return err
		}
		return complete.CompleteTx(ctx, tx)
	})
}

func newEffects(t *testing.T) *bench {
	b := newBench(t)
	b.exec("create table effects (what text)")
	b.mail("ada", nil)
	return b
}

func (b *bench) effects() int {
	b.Helper()
	return query[int](b, b.tx, "select count(*)::int from effects")
}

// After the commit, the job has succeeded, whatever the handler returns.
func TestCompleteTxEndsTheJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, returned := range []error{nil, errBoom} {
		b := newEffects(t)
		result := rebasetest.WorkOne(t, b.tx, b.worker(func(ctx context.Context, job *rebase.Job, _ mail) error {
			require.NoError(t, effect(ctx, b.tx, job))
			return returned
		}, nil), sendMail)
		require.Equal(t, rebase.EventSucceeded, result.Outcome)
		require.Equal(t, rebase.StatusSucceeded, result.Job.Status)
		require.Equal(t, returned, result.Err)
		require.Empty(t, result.Job.LastError)
		require.Equal(t, 1, b.effects())
	}
}

// CompleteTx also accepts the test's transaction itself.
func TestCompleteTxInTheTestsOwnTransaction(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newEffects(t)
	result := rebasetest.WorkOne(t, b.tx, b.worker(func(ctx context.Context, job *rebase.Job, _ mail) error {
		return job.CompleteTx(ctx, b.tx)
	}, nil), sendMail)
	require.Equal(t, rebase.EventSucceeded, result.Outcome)
	require.NoError(t, result.Err)
}

// If CompleteTx was rolled back, the attempt fails, whether the handler returns an error or nil.
func TestCompleteTxThatIsRolledBackIsAFailure(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, returned := range []error{nil, errBoom} {
		b := newEffects(t)
		result := rebasetest.WorkOne(t, b.tx, b.worker(func(ctx context.Context, job *rebase.Job, _ mail) error {
			tx, err := b.tx.Begin(ctx)
			require.NoError(t, err)
			require.NoError(t, effect(ctx, tx, job))
			require.NoError(t, tx.Rollback(ctx))
			return returned
		}, nil), sendMail)
		require.Equal(t, rebase.EventFailed, result.Outcome)
		require.Zero(t, b.effects())
		if returned == nil {
			require.ErrorContains(t, result.Err, "the transaction of CompleteTx was not committed")
		} else {
			require.ErrorIs(t, result.Err, errBoom)
		}
		require.Equal(t, result.Err.Error(), result.Job.LastError)
	}
}

// After the attempt, the handler no longer holds the job.
func TestCompleteTxAfterTheAttemptIsRefused(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newEffects(t)
	var kept *rebase.Job
	rebasetest.WorkOne(t, b.tx, b.worker(func(_ context.Context, job *rebase.Job, _ mail) error {
		kept = job
		return errBoom
	}, nil), sendMail)
	require.ErrorIs(t, kept.CompleteTx(t.Context(), b.tx), rebase.ErrLeaseLost)
}

// A handler that cancels its own job loses it.
func TestHandlerThatCancelsItsOwnJobHasLostIt(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newEffects(t)
	result := rebasetest.WorkOne(t, b.tx, b.worker(func(ctx context.Context, job *rebase.Job, _ mail) error {
		return b.queue.CancelTx(ctx, b.tx, job.ID, "no longer wanted")
	}, nil), sendMail)
	require.Equal(t, rebase.EventLeaseLost, result.Outcome)
	require.ErrorIs(t, result.Err, rebase.ErrLeaseLost)
	require.Equal(t, rebase.StatusCancelled, result.Job.Status)
	require.Equal(t, "no longer wanted", result.Job.LastError)
}

// In PostgreSQL, a failed statement aborts the transaction. The outcome is still recorded.
func TestFailedStatementOfTheHandlerIsAnOrdinaryFailure(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newEffects(t)
	result := rebasetest.WorkOne(t, b.tx, b.worker(func(ctx context.Context, _ *rebase.Job, _ mail) error {
		if _, err := b.tx.Exec(ctx, "insert into effects values ('undone')"); err != nil {
			return err
		}
		_, err := b.tx.Exec(ctx, "insert into no_such_table values (1)")
		return err
	}, nil), sendMail)
	require.Equal(t, rebase.EventFailed, result.Outcome)
	require.Contains(t, result.Job.LastError, "no_such_table")
	require.Zero(t, b.effects(), "the transaction was aborted, so what it had done is undone")
	require.Len(t, rebasetest.Enqueued(t, b.tx, sendMail), 1, "the test goes on")
}

// If the handler returns an error, its earlier changes stay, as on its own connection.
func TestWritesOfAHandlerThatFailsStay(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newEffects(t)
	rebasetest.WorkOne(t, b.tx, b.worker(func(ctx context.Context, _ *rebase.Job, _ mail) error {
		_, err := b.tx.Exec(ctx, "insert into effects values ('written')")
		return errors.Join(err, errBoom)
	}, nil), sendMail)
	require.Equal(t, 1, b.effects())
}

func TestFollowUpOfTheHandlerIsEnqueuedInTheTransaction(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newEffects(t)
	w := b.worker(func(ctx context.Context, _ *rebase.Job, _ mail) error {
		_, err := resize.EnqueueTx(ctx, b.queue, b.tx, 7, nil)
		return err
	}, nil)
	rebasetest.WorkOne(t, b.tx, w, sendMail)
	rebasetest.RequireEnqueued(t, b.tx, resize, func(n int) bool { return n == 7 })
}

// A worker on the same database never runs the jobs of the test: before the end they are not visible, after a rollback they
// do not exist, and after a commit they have ended.
func TestWorkerOnTheSameDatabaseIsNotDisturbed(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	b := newBench(t)
	ran := make(chan string, 10)
	record := func(_ context.Context, _ *rebase.Job, m mail) error {
		ran <- m.To
		return nil
	}
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	running := b.worker(record, nil)
	go func() { done <- running.Run(ctx) }()
	next := func(to string) {
		t.Helper()
		_, err := sendMail.Enqueue(t.Context(), b.queue, mail{to}, nil)
		require.NoError(t, err)
		require.Equal(t, to, await(t, ran), "nothing else has run before it")
	}
	next("first")
	id := b.mail("committed", nil)
	require.Equal(t, rebase.EventSucceeded, rebasetest.WorkOne(t, b.tx, b.worker(fine, nil), sendMail).Outcome)
	other := newBenchOn(t, b.pool)
	other.mail("rolled back", nil)
	rebasetest.WorkOne(t, other.tx, other.worker(returns(rebase.Snooze(0)), nil), sendMail)
	next("meanwhile")
	require.NoError(t, other.tx.Rollback(t.Context()))
	require.NoError(t, b.tx.Commit(t.Context()))
	next("last")
	stop()
	require.NoError(t, await(t, done))
	job, err := b.queue.Job(t.Context(), id)
	require.NoError(t, err)
	require.Equal(t, rebase.StatusSucceeded, job.Status)
	require.Equal(t, 4, query[int](b, b.pool, "select count(*)::int from rebase.jobs where status = 'succeeded'"))
	require.Equal(t, 4, query[int](b, b.pool, "select count(*)::int from rebase.jobs"))
}

func await[T any](t *testing.T, c <-chan T) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(30 * time.Second):
		require.FailNow(t, "waited in vain")
		panic("unreachable")
	}
}

// The settings of the transaction and the modes of pgx have no effect.
func TestEveryModeAndSettingsOfTheTestsOwnWork(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, mode := range []pgx.QueryExecMode{
		pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol,
	} {
		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()
			b := newBenchOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = mode }))
			b.exec("set transaction isolation level serializable")
			b.exec("set local search_path = ''")
			b.exec("set local timezone = 'Asia/Kathmandu'")
			b.exec("set local intervalstyle = 'iso_8601'")
			b.mail("ada", nil)
			w := b.worker(returns(errBoom), &rebase.WorkerOptions{Backoff: slow})
			result := rebasetest.WorkOne(t, b.tx, w, sendMail)
			require.Equal(t, rebase.EventFailed, result.Outcome)
			require.WithinDuration(t, result.Job.UpdatedAt.Add(time.Hour), result.Job.RunAt, time.Millisecond)
			require.Len(t, result.Job.History, 1)
			w = b.worker(func(ctx context.Context, job *rebase.Job, _ mail) error { return job.CompleteTx(ctx, b.tx) }, nil)
			require.Equal(t, rebase.EventSucceeded, rebasetest.WorkJob(t, b.tx, w, result.Job).Outcome)
		})
	}
}

// If two tests enqueue the same two keys in opposite order, one of them fails, as documented. With different keys, neither
// waits.
func TestParallelTestsNeedIdempotencyKeysOfTheirOwn(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	pool := pgtest.New(t)
	for name, c := range map[string]struct {
		keys [2]string // of the second test; the first one uses "1" and "2"
		want []string
	}{"the same": {[2]string{"2", "1"}, []string{"40P01"}}, "their own": {[2]string{"3", "4"}, nil}} {
		a, b := newBenchOn(t, pool), newBenchOn(t, pool)
		a.mail("ada", &rebase.EnqueueOptions{IdempotencyKey: "1"})
		b.mail("ada", &rebase.EnqueueOptions{IdempotencyKey: c.keys[0]})
		done := make(chan error, 2)
		for bench, key := range map[*bench]string{a: "2", b: c.keys[1]} {
			go func() {
				_, err := sendMail.EnqueueTx(t.Context(), bench.queue, bench.tx, mail{"ada"}, &rebase.EnqueueOptions{IdempotencyKey: key})
				if err != nil {
					_ = bench.tx.Rollback(t.Context()) // the other test can then continue
				}
				done <- err
			}()
		}
		var codes []string
		for range 2 {
			if err := <-done; err != nil {
				pgErr, ok := errors.AsType[*pgconn.PgError](err)
				require.True(t, ok, "%v", err)
				codes = append(codes, pgErr.Code)
			}
		}
		require.Equal(t, c.want, codes, name)
		for _, bench := range []*bench{a, b} {
			_ = bench.tx.Rollback(t.Context()) // one of them has already ended
		}
	}
}
