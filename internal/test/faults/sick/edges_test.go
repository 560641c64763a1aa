package sick_test

// The edges of the rule, which need other surroundings than the table of states.

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The queue's own tables follow the same rule. The write of a step is repeated until the attempt times out.
func TestAStepThatCannotBeStoredUsesAnAttemptUnlessTheDiskIsFull(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	calls := map[string]rebase.Handler{
		"steps": func(ctx context.Context, job *rebase.Job) error {
			_, err := rebase.Step(ctx, job, "one", func(context.Context) (int, error) { return 1, nil })
			return err
		},
		"details": func(ctx context.Context, job *rebase.Job) error { return job.Save(ctx, 1) },
	}
	for table, h := range calls {
		for code, attempts := range map[string]int{"53100": 0, "57014": 1} {
			t.Run(table+" "+code, func(t *testing.T) {
				t.Parallel()
				r := harness.NewRig(t)
				r.Exec(`create sequence refusals;
					create function refuse() returns trigger language plpgsql as $$
					begin perform nextval('public.refusals'); raise using errcode = '` + code + `'; end $$;
					create trigger refuse before insert on rebase.` + table + ` for each row execute function refuse()`)
				id := r.Enqueue("t", nil)
				w := r.Worker(&rebase.WorkerOptions{Backoff: harness.At(time.Hour)})
				w.Register("t", h, nil)
				r.Start(w)
				if table == "steps" {
					r.Until(func() bool { return harness.Ask[int](r, `select last_value from refusals`) >= 2 }, "the write is repeated")
					r.Logged(1, "WARN", "a finished step cannot be stored", code)
					harness.TimeOut(w)
				}
				r.Until(func() bool { return r.Job(id).LastError != "" }, "the attempt has ended")
				require.Contains(t, r.Job(id).LastError, code)
				require.Equal(t, attempts, r.Job(id).Attempts)
			})
		}
	}
}

// Without LISTEN, a worker whose slots are busy sends nothing that would show the break.
func TestABreakOfAllConnectionsUsesNoTry(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	far, proxy := r.Behind()
	id := r.Enqueue("t", nil)
	options := &rebase.WorkerOptions{PollOnly: true, PollInterval: time.Hour, Concurrency: 1, NoLockFile: true}
	w := far.Worker(options)
	w.Register("t", func(ctx context.Context, job *rebase.Job) error {
		_, failed, err := rebase.TryTx(ctx, job, "charge", func(ctx context.Context, tx pgx.Tx) (any, error) {
			if job.Runs == 1 {
				untilQuiet(r)
				proxy.Cut()
			}
			return tx.Exec(ctx, `select`)
		}, &rebase.TryOptions{MaxAttempts: 1})
		if failed != nil {
			return failed
		}
		return err
	}, nil)
	r.Start(w)
	require.Equal(t, 1, r.Ends(id, rebase.StatusSucceeded).Attempts)
}

// Only a poll notices the break. A deadline does not wait for a heartbeat, and the next regular one can be 30 s away.
func TestATryThatTimesOutAfterABreakOfAllConnectionsIsNotUsed(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	far, proxy := r.Behind()
	id := r.Enqueue("t", nil)
	w := far.Worker(&rebase.WorkerOptions{PollOnly: true, PollInterval: time.Second, VisibilityTimeout: time.Hour, NoLockFile: true})
	reconnected, judged := make(chan struct{}), make(chan struct{})
	w.Register("next", func(context.Context, *rebase.Job) error {
		close(reconnected)
		<-judged // the result of this job would also show the break
		return nil
	}, nil)
	w.Register("t", func(ctx context.Context, job *rebase.Job) error {
		_, failed, err := rebase.Try(ctx, job, "charge", func(ctx context.Context) (any, error) {
			if job.Runs > 1 {
				return nil, nil
			}
			untilQuiet(r)
			proxy.Cut()
			r.Enqueue("next", nil)
			<-reconnected
			return nil, context.DeadlineExceeded
		}, &rebase.TryOptions{MaxAttempts: 1})
		if job.Runs == 1 {
			close(judged)
		}
		if failed != nil {
			return rebase.Permanent(failed)
		}
		return err
	}, nil)
	r.Start(w)
	require.Equal(t, 1, r.Ends(id, rebase.StatusSucceeded).Attempts)
}

func TestAnExhaustedPoolIsNoEvidenceOfAReadOnlyDatabase(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("t", nil)
	service := r.Another(func(c *pgxpool.Config) { c.MaxConns = 1 })
	conn, err := service.Pool.Acquire(t.Context())
	require.NoError(t, err)
	defer conn.Release()
	service.Once("t", &rebase.WorkerOptions{Backoff: harness.At(time.Hour)}, func(context.Context, *rebase.Job) error {
		return harness.PgError("25006")
	})
	require.Contains(t, r.Job(id).LastError, "25006")
	require.Equal(t, 1, r.Job(id).Attempts)
}

// untilQuiet waits until a new worker has done its first duties.
func untilQuiet(r *harness.Rig) {
	r.Until(func() bool {
		return harness.Ask[bool](r, `select max(state_change) < clock_timestamp() - interval '300 ms' from pg_stat_activity
			where datname = current_database() and pid <> pg_backend_pid() and query not like '%pg_stat_activity%'`)
	}, "the worker is quiet")
}

func TestAJobThatFailedJustBeforeTheDatabaseBecameWritableLosesNoAttempt(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Effects()
	writable := make(chan struct{})
	service := r.Another(func(c *pgxpool.Config) {
		c.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
			select {
			case <-writable:
				return nil
			default:
				return send(ctx, conn, `set default_transaction_read_only = on`)
			}
		}
	})
	ids := r.EnqueueMany("t", 2, &rebase.EnqueueOptions{MaxAttempts: 1})
	service.Once("t", &rebase.WorkerOptions{Concurrency: 1, Backoff: harness.At(time.Hour)}, func(ctx context.Context, job *rebase.Job) error {
		_, err := service.Pool.Exec(ctx, `insert into effects values (1)`)
		if job.ID == ids[1] {
			close(writable)
			service.Pool.Reset()
		}
		return err
	})
	require.Equal(t, 2, r.Count(`status = 'pending' and attempts = 0 and setbacks = 1`))
}

func TestAnIsInfrastructureOfTheUserReplacesTheRule(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	never := &rebase.WorkerOptions{IsInfrastructure: func(error) bool { return false }}
	for _, code := range []string{"53100", "53300", "25006"} {
		r.Enqueue("t", nil)
		require.Equal(t, 3, r.Once("t", never, func(context.Context, *rebase.Job) error { return harness.PgError(code) }), code)
	}
	require.Empty(t, r.Log.Matching("cannot use the database"))
}

// A nilError is a typed nil, whose Unwrap panics.
type nilError struct{ cause error }

func (*nilError) Error() string   { return "nil" }
func (e *nilError) Unwrap() error { return e.cause }

// No worker recovers a panic on a goroutine of the handler.
func TestAnErrorOfATryWhoseMethodsPanicEndsOnlyTheAttempt(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("t", nil)
	r.Once("t", nil, func(ctx context.Context, job *rebase.Job) error {
		result := make(chan error)
		go func() {
			_, _, err := rebase.Try(ctx, job, "call", func(context.Context) (int, error) { return 0, (*nilError)(nil) }, nil)
			result <- err
		}()
		return <-result
	})
	require.Equal(t, 1, r.Count(`id = $1 and history -> 0 ->> 'outcome' = 'failed'`, id))
}
