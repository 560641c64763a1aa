package journal_test

// Guarantees 4 and 19. Many handlers and clients return half of their work and no error when their context ends.

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// A work returns the number of rows that it has imported.
type work = func(context.Context) (int, error)

// An importer is the handler of a Workflow that does the work.
type importer func(context.Context, *rebase.Job, work) (int, error)

func inTx(job *rebase.Job, f work) func(context.Context, pgx.Tx) (int, error) {
	return func(ctx context.Context, tx pgx.Tx) (int, error) {
		if _, err := tx.Exec(ctx, `insert into public.effects values ($1)`, job.ID); err != nil {
			return 0, err
		}
		return f(ctx)
	}
}

var importers = map[string]importer{
	"handler": func(ctx context.Context, _ *rebase.Job, f work) (int, error) { return f(ctx) },
	"Step": func(ctx context.Context, job *rebase.Job, f work) (int, error) {
		return rebase.Step(ctx, job, "import", f)
	},
	"StepTx": func(ctx context.Context, job *rebase.Job, f work) (int, error) {
		return rebase.StepTx(ctx, job, "import", inTx(job, f))
	},
	"Try": func(ctx context.Context, job *rebase.Job, f work) (int, error) {
		n, _, err := rebase.Try(ctx, job, "import", f, &rebase.TryOptions{MaxAttempts: 1})
		return n, err
	},
	"TryTx": func(ctx context.Context, job *rebase.Job, f work) (int, error) {
		n, _, err := rebase.TryTx(ctx, job, "import", inTx(job, f), &rebase.TryOptions{MaxAttempts: 1})
		return n, err
	},
}

// interrupt ends the context of the job's first run with the cause, after 40 rows. It returns the job when that run is
// recorded, and the error that a Middleware has seen.
func (r *rig) interrupt(cause error, h importer) (_ *rebase.Job, seen error) {
	r.Effects()
	importing, returned := make(chan struct{}), make(chan error, 1)
	observe := func(next rebase.Handler) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error {
			err := next(ctx, job)
			returned <- err
			return err
		}
	}
	w := r.Worker(&rebase.WorkerOptions{ShutdownTimeout: harness.Patience, Middleware: []rebase.Middleware{observe}})
	rebase.Workflow[any, int](task).Handle(w, func(ctx context.Context, job *rebase.Job, _ any) (int, error) {
		if err := r.Q.PauseTask(ctx, task); err != nil { // so that no second run follows
			return 0, err
		}
		return h(ctx, job, func(context.Context) (int, error) {
			close(importing)
			<-ctx.Done()
			return 40, nil
		})
	}, nil)
	running := r.Start(w)
	harness.Await(r.T, importing)
	if cause == rebase.ErrShutdown {
		require.NoError(r.T, r.StopNow(w, running))
	} else {
		for _, claim := range dispatch.Claims(bridge.CurrentRun(w).Dispatcher) {
			for i := range claim.Attempts {
				claim.Attempts[i].Interrupt(cause) // as if no renewal had succeeded, and no reaper had taken the job yet
			}
		}
		require.NoError(r.T, running.Stop())
	}
	require.NoError(r.T, r.Q.ResumeTask(r.T.Context(), task))
	return r.Job(r.id), harness.Await(r.T, returned)
}

// resume runs the job to its end, and returns its result.
func (r *rig) resume(h importer) string {
	return string(r.run(func(ctx context.Context, job *rebase.Job) error {
		n, err := h(ctx, job, returning(100))
		if err != nil {
			return err
		}
		return job.SetResult(n)
	}, succeeded).Result)
}

func TestNilAfterAnInterruptionIsNoSuccess(t *testing.T) {
	t.Parallel()
	for name, h := range importers {
		for event, cause := range map[string]error{"shutdown": rebase.ErrShutdown, "lost lease": rebase.ErrLeaseLost} {
			t.Run(name+" "+event, func(t *testing.T) {
				pgtest.InCheckExcept(t, "handler shutdown", "handler lost lease", "Step shutdown", "StepTx lost lease",
					"Try lost lease", "TryTx shutdown")
				r := newRig(t)
				job, seen := r.interrupt(cause, h)
				require.Equal(t, pending, job.Status)
				require.ErrorIs(t, seen, cause)
				require.Zero(t, job.Attempts)
				require.Nil(t, job.Result)
				require.Zero(t, r.rows("rebase.steps"))
				require.Zero(t, r.rows("effects"))
				require.Equal(t, "100", r.resume(h))
			})
		}
	}
}

func TestAStepWithoutCancelIsStoredAfterAnInterruption(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	h := func(ctx context.Context, job *rebase.Job, f work) (int, error) {
		return rebase.Step(context.WithoutCancel(ctx), job, "import", f)
	}
	job, _ := r.interrupt(rebase.ErrShutdown, h)
	require.Equal(t, pending, job.Status)
	require.Equal(t, "40", r.resume(h))
}

func TestAnInterruptedHandlerStopsOnPurposeWithCompleteTx(t *testing.T) {
	t.Parallel()
	for _, place := range []string{"own transaction", "StepTx"} {
		t.Run(place, func(t *testing.T) {
			r := newRig(t)
			job, seen := r.interrupt(rebase.ErrShutdown, func(ctx context.Context, job *rebase.Job, f work) (int, error) {
				complete := func(ctx context.Context, tx pgx.Tx) (int, error) {
					n, _ := f(ctx)
					if err := job.SetResult(n); err != nil {
						return 0, err
					}
					return n, job.CompleteTx(context.WithoutCancel(ctx), tx)
				}
				if place == "StepTx" {
					return rebase.StepTx(ctx, job, "import", complete)
				}
				return 0, pgx.BeginFunc(context.WithoutCancel(ctx), r.Pool, func(tx pgx.Tx) error { return second(complete(ctx, tx)) })
			})
			require.NoError(t, seen)
			require.Equal(t, succeeded, job.Status)
			require.Equal(t, "40", string(job.Result))
		})
	}
}

func TestOnlyACompleteTxInsideItsTransactionSavesAnInterruptedStep(t *testing.T) {
	t.Parallel()
	for _, place := range []string{"in a Step", "before a StepTx"} {
		t.Run(place, func(t *testing.T) {
			r := newRig(t)
			job, _ := r.interrupt(rebase.ErrShutdown, func(ctx context.Context, job *rebase.Job, f work) (int, error) {
				if err := job.SetResult(0); err != nil { // CompleteTx needs the result of a Workflow
					return 0, err
				}
				rollBack := func() error { return harness.Complete(context.WithoutCancel(ctx), r.Rig, job, false) }
				if place == "in a Step" {
					return rebase.Step(ctx, job, "import", func(ctx context.Context) (int, error) {
						n, _ := f(ctx)
						return n, rollBack()
					})
				}
				if err := rollBack(); err != nil {
					return 0, err
				}
				return rebase.StepTx(ctx, job, "import", inTx(job, f))
			})
			require.Equal(t, pending, job.Status)
			require.Zero(t, r.rows("rebase.steps"))
		})
	}
}

func TestPermanentAfterAnInterruptionIsADeadLetter(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"handler", "Step"} {
		t.Run(name, func(t *testing.T) {
			job, _ := newRig(t).interrupt(rebase.ErrShutdown, func(ctx context.Context, job *rebase.Job, f work) (int, error) {
				_, _ = importers[name](ctx, job, f)
				return 0, rebase.Permanent(ctx.Err())
			})
			require.Equal(t, failed, job.Status)
		})
	}
}

// The handler would otherwise refund a deposit that was only late.
func TestAValueThatReturnsAfterTheTimeoutOfATryIsStored(t *testing.T) {
	r := newRig(t)
	r.run(func(ctx context.Context, job *rebase.Job) error {
		late := func(ctx context.Context) (int, error) { <-ctx.Done(); return 40, nil }
		n, failure, err := rebase.Try(ctx, job, "deposit", late, &rebase.TryOptions{Timeout: time.Millisecond})
		r.note(n, failure == nil)
		return err
	}, succeeded, 40, true)
}
