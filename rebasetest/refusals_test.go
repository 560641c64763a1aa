package rebasetest_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

// If there is no job to run, or the transaction can no longer be used, the failure contains the reason.

// WorkOne runs only due jobs.
func TestJobThatIsNotDueIsLeftToWorkJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBench(t)
	w := b.worker(fine, nil)
	id := b.mail("ada", &rebase.EnqueueOptions{Delay: time.Hour + 40*time.Millisecond})
	b.says(b.failure(func(tb rebasetest.TB) { rebasetest.WorkOne(tb, b.tx, w, sendMail) }), []int64{id},
		`rebasetest: no job of task "send-mail" is due, or another transaction has locked it (WorkJob runs one that is not due); there is 1:`,
		`job #: pending, due in 1h0m0s, payload {"To": "ada"}`)
	result := rebasetest.WorkJob(t, b.tx, w, rebasetest.RequireEnqueued(t, b.tx, sendMail))
	require.Equal(t, id, result.Job.ID)
	require.Equal(t, rebase.EventSucceeded, result.Outcome)

	b.says(b.failure(func(tb rebasetest.TB) { rebasetest.WorkJob(tb, b.tx, w, result.Job) }), []int64{id, id},
		`rebasetest: job # of task "send-mail" can't be run: it is succeeded, not pending (docs/testing.md shows how to test a second run):`,
		`job #: succeeded, attempts 1 of 3, payload {"To": "ada"}`)
}

func TestAttemptsAndLastErrorAreToldWhenNothingIsDue(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBench(t)
	id := b.mail("ada", nil)
	w := b.worker(returns(errBoom), &rebase.WorkerOptions{Backoff: slow})
	rebasetest.WorkOne(t, b.tx, w, sendMail)
	message := b.failure(func(tb rebasetest.TB) { rebasetest.WorkOne(tb, b.tx, w, sendMail) })
	b.says(message, []int64{id},
		`rebasetest: no job of task "send-mail" is due, or another transaction has locked it (WorkJob runs one that is not due); there is 1:`,
		`job #: pending, due in 1h0m0s, attempts 1 of 3, payload {"To": "ada"}, last error "boom"`)
}

func TestTaskWithoutJobsHasNothingToRun(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBench(t)
	w := b.worker(fine, nil)
	require.Equal(t, `rebasetest: no job of task "send-mail" is enqueued; this transaction sees no jobs at all (an event needs rebasetest.Subscribe first)`+
		"\n\t"+`the queue in the schema "rebase" has never been used`,
		b.failure(func(tb rebasetest.TB) { rebasetest.WorkOne(tb, b.tx, w, sendMail) }))
}

func TestDatabaseWithoutTheSchemaIsToldSo(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, f := range map[string]func(tb rebasetest.TB, b *bench){
		"Enqueued":        func(tb rebasetest.TB, b *bench) { rebasetest.Enqueued(tb, b.tx, sendMail) },
		"RequireEnqueued": func(tb rebasetest.TB, b *bench) { rebasetest.RequireEnqueued(tb, b.tx, sendMail) },
		"WorkOne":         func(tb rebasetest.TB, b *bench) { rebasetest.WorkOne(tb, b.tx, b.worker(fine, nil), sendMail) },
	} {
		b := newBenchOn(t, pgtest.Empty(t))
		require.Contains(t, b.failure(func(tb rebasetest.TB) { f(tb, b) }), `the schema "rebase" is missing or too old: `, name)
	}
}

// Without prepared statements, the error of a statement arrives with its rows.
func TestDatabaseWithoutTheSchemaIsToldSoWithoutPreparedStatements(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	config := pgtest.Empty(t).Config()
	config.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	b := newBenchOn(t, pool)
	text := b.failure(func(tb rebasetest.TB) { rebasetest.CheckPath(tb, b.tx, &rebase.Job{ID: 1, Task: "t"}, "x") })
	require.Contains(t, text, "is missing or too old")
}

func TestPausedTaskIsNotRun(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBench(t)
	w := b.worker(fine, nil)
	id := b.mail("ada", nil)
	b.exec("insert into rebase.paused (task) values ($1)", string(sendMail))
	b.says(b.failure(func(tb rebasetest.TB) { rebasetest.WorkOne(tb, b.tx, w, sendMail) }), []int64{id},
		`rebasetest: task "send-mail" is paused; there is 1:`, `job #: pending, due, payload {"To": "ada"}`)
	job := rebasetest.RequireEnqueued(t, b.tx, sendMail)
	b.says(b.failure(func(tb rebasetest.TB) { rebasetest.WorkJob(tb, b.tx, w, job) }), []int64{id, id},
		`rebasetest: job # of task "send-mail" can't be run: its task is paused:`, `job #: pending, due, payload {"To": "ada"}`)
}

// A job that another session has locked is skipped.
func TestJobThatAnotherTransactionHasLockedIsNotRun(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBench(t)
	done, err := sendMail.Enqueue(t.Context(), b.queue, mail{"ada"}, nil)
	require.NoError(t, err)
	newBenchOn(t, b.pool).exec("select from rebase.jobs where id = $1 for update", done.ID)
	w := b.worker(fine, nil)
	require.Contains(t, b.failure(func(tb rebasetest.TB) { rebasetest.WorkOne(tb, b.tx, w, sendMail) }), "another transaction has locked it")
	job := rebasetest.RequireEnqueued(t, b.tx, sendMail)
	require.Contains(t, b.failure(func(tb rebasetest.TB) { rebasetest.WorkJob(tb, b.tx, w, job) }), "can't be run: another transaction has locked it")
}

func TestJobOfAnotherTransactionIsNotRun(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBench(t)
	b.mail("ada", nil)
	job := rebasetest.RequireEnqueued(t, b.tx, sendMail)
	other := newBenchOn(t, b.pool)
	require.Contains(t, other.failure(func(tb rebasetest.TB) { rebasetest.WorkJob(tb, other.tx, other.worker(fine, nil), job) }),
		"this transaction doesn't see it")
}

func TestWorkerWithoutAHandlerForTheTaskIsNamed(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBench(t)
	w := b.worker(fine, nil)
	require.Equal(t, `rebasetest: task "resize": the worker has no handler for task "resize", only for ["send-mail"]`,
		b.failure(func(tb rebasetest.TB) { rebasetest.WorkOne(tb, b.tx, w, resize) }))
	require.Equal(t, `rebasetest: task "resize": nil worker`,
		b.failure(func(tb rebasetest.TB) { rebasetest.WorkOne(tb, b.tx, nil, resize) }))
	require.Equal(t, `rebasetest: WorkJob: nil job`,
		b.failure(func(tb rebasetest.TB) { rebasetest.WorkJob(tb, b.tx, w, nil) }))
}

// If a statement is interrupted, pgx closes the connection. The test must fail, because there is no result.
func TestTransactionThatTheHandlersTimeoutHasBrokenFailsTheTest(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBench(t)
	b.mail("ada", nil)
	w := b.worker(func(ctx context.Context, _ *rebase.Job, _ mail) error {
		sent, interrupt := context.WithCancel(t.Context()) // on a busy machine, ctx can end before the statement is sent
		reply := b.tx.Conn().PgConn().Exec(sent, "select pg_sleep(60)")
		context.AfterFunc(ctx, interrupt)
		return reply.Close()
	}, &rebase.WorkerOptions{Timeout: 50 * time.Millisecond})
	message := b.failure(func(tb rebasetest.TB) { rebasetest.WorkOne(tb, b.tx, w, sendMail) })
	require.Contains(t, message, "has broken the transaction")
	require.Contains(t, message, rebase.ErrTimeout.Error())
}

// A handler runs on the test's goroutine, so require in a handler ends the test.
func TestHandlerMayEndTheTest(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBench(t)
	b.mail("ada", nil)
	message := b.failure(func(tb rebasetest.TB) {
		w := b.worker(func(context.Context, *rebase.Job, mail) error {
			tb.Fatalf("seen enough")
			return nil
		}, nil)
		rebasetest.WorkOne(tb, b.tx, w, sendMail)
	})
	require.Equal(t, "seen enough", message)
}

// A row that cannot be read is an error, and does not mean that there is no job.
func TestRowThatCannotBeReadFailsTheTest(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBench(t)
	id := b.mail("ada", nil)
	b.exec(`update rebase.jobs set meta = '[1]' where id = $1`, id)
	w := b.worker(func(context.Context, *rebase.Job, mail) error { return errors.New("must not run") }, nil)
	message := b.failure(func(tb rebasetest.TB) { rebasetest.WorkOne(tb, b.tx, w, sendMail) })
	require.Contains(t, message, fmt.Sprintf(`rebasetest: task "send-mail": claim: job %d: meta: json: cannot unmarshal`, id))
	message = b.failure(func(tb rebasetest.TB) { rebasetest.Enqueued(tb, b.tx, sendMail) })
	require.Contains(t, message, fmt.Sprintf(`rebasetest: list the jobs of task "send-mail": job %d: meta: json: cannot unmarshal`, id))
}

// A job that a worker is running does not run a second time.
func TestJobThatAWorkerRunsIsLeftToIt(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBench(t)
	begun, end, done := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	running := b.worker(func(context.Context, *rebase.Job, mail) error {
		close(begun) // a second call would panic
		<-end
		return nil
	}, nil)
	enqueued, err := sendMail.Enqueue(t.Context(), b.queue, mail{"ada"}, nil)
	require.NoError(t, err)
	go func() {
		_, err := running.RunOnce(t.Context())
		done <- err
	}()
	await(t, begun)
	w := b.worker(fine, nil)
	ids := []int64{enqueued.ID, enqueued.ID}
	b.says(b.failure(func(tb rebasetest.TB) { rebasetest.WorkOne(tb, b.tx, w, sendMail) }), ids[:1],
		`rebasetest: no job of task "send-mail" is due, or another transaction has locked it (WorkJob runs one that is not due); there is 1:`,
		`job #: running, attempts 1 of 3, payload {"To": "ada"}`)
	b.says(b.failure(func(tb rebasetest.TB) {
		rebasetest.WorkJob(tb, b.tx, w, rebasetest.RequireEnqueued(tb, b.tx, sendMail))
	}), ids,
		`rebasetest: job # of task "send-mail" can't be run: it is running, not pending:`,
		`job #: running, attempts 1 of 3, payload {"To": "ada"}`)
	close(end)
	require.NoError(t, await(t, done))
	require.Equal(t, rebase.StatusSucceeded, rebasetest.RequireEnqueued(t, b.tx, sendMail).Status)
}
