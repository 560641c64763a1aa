package journal_test

// Guarantee 22: the rules of failures.go. failures_programs_test.go has whole programs.

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

// charge is a step that notes its call, and ends with err.
func (r *rig) charge(ctx context.Context, job *rebase.Job, err error) error {
	return second(rebase.Step(ctx, job, "card", func(context.Context) (int, error) { r.note("card"); return 1, err }))
}

const invoiceIsRefused = `rebase: step "invoice" has not begun, because step "card" has failed ` + useTry

func TestARefusedRunFailsWithTheErrorOfItsStep(t *testing.T) {
	r := newRig(t)
	var refused, cause, seen, decisive error
	observe := func(next rebase.Handler) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error {
			seen = next(ctx, job)
			_, decisive = bridge.Outcome(job, nil, nil) // of a span
			return nil
		}
	}
	opts := &rebase.WorkerOptions{Backoff: harness.At(time.Hour), Middleware: []rebase.Middleware{observe}}
	r.Once(task, opts, func(ctx context.Context, job *rebase.Job) error {
		_ = r.charge(ctx, job, errDeclined)
		refused = r.step(ctx, job, "invoice")
		cause = context.Cause(ctx)
		return nil
	})
	require.EqualError(t, refused, invoiceIsRefused)
	require.NotErrorIs(t, refused, errDeclined, "the invoice has not been declined")
	require.Equal(t, refused, cause)
	require.ErrorIs(t, seen, errDeclined)
	require.ErrorIs(t, decisive, errDeclined)
	job := r.Job(r.id)
	require.Equal(t, invoiceIsRefused+": declined", job.LastError)
	require.Equal(t, []string{"failed card"}, history(job))
	require.Equal(t, 1, job.Attempts)
	require.Zero(t, r.rows("rebase.steps"))
}

func TestAnErrorThatEndsTheJobStandsAfterARefusal(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		card, answer error
		want         rebase.Status
	}{
		"the step's Permanent":       {rebase.Permanent(errDeclined), nil, failed},
		"the handler's Permanent":    {harness.ErrBoom, rebase.Permanent(errDeclined), failed},
		"the handler's ErrCancelled": {harness.ErrBoom, fmt.Errorf("%w: %w", errDeclined, rebase.ErrCancelled), rebase.StatusCancelled},
	} {
		t.Run(name, func(t *testing.T) {
			pgtest.InCheckExcept(t, "the handler's ErrCancelled")
			r := newRig(t)
			job := r.run(func(ctx context.Context, job *rebase.Job) error {
				_ = errors.Join(r.charge(ctx, job, c.card), r.step(ctx, job, "invoice"))
				return c.answer
			}, c.want, "card")
			require.Regexp(t, `^[^:]*:[^:]*use Try\): declined`, job.LastError)
		})
	}
}

func TestARefusedRunKeepsTheHoldThatItsStepHasAskedFor(t *testing.T) {
	r := newRig(t)
	r.Enqueue(task, &rebase.EnqueueOptions{RunAt: time.Now().Add(time.Hour)})
	job := r.run(func(ctx context.Context, job *rebase.Job) error {
		return errors.Join(r.charge(ctx, job, rebase.RateLimited(5*time.Hour, errDeclined)), r.step(ctx, job, "invoice"))
	}, pending, "card")
	require.Equal(t, []string{"failed card"}, history(job))
	rebasetest.Advance(t, rebasetest.In(r.Q, nil), 4*time.Hour)
	require.Zero(t, r.Once(task, nil, r.flow))
}

// Guarantee 4. The handler begins its own steps without knowing that a step beside them was refused by its provider.
func TestRateLimitedInAnotherGoroutineUsesNoAttemptAlthoughTheHandlersNextStepIsRefused(t *testing.T) {
	t.Parallel()
	limited := func(context.Context) (int, error) { return 0, rebase.RateLimited(5*time.Hour, errDeclined) }
	for name, ask := range map[string]rebase.Handler{
		"Step": func(ctx context.Context, job *rebase.Job) error {
			return second(rebase.Step(ctx, job, "card", limited))
		},
		"Try": func(ctx context.Context, job *rebase.Job) error {
			_, _, err := rebase.Try(ctx, job, "card", limited, nil)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			job := r.run(func(ctx context.Context, job *rebase.Job) error {
				var asked error
				var sibling sync.WaitGroup
				sibling.Go(func() { asked = ask(ctx, job) })
				sibling.Wait()
				return errors.Join(r.step(ctx, job, "store"), asked)
			}, pending)
			require.Zero(t, job.Attempts)
			require.Contains(t, job.LastError, `step "store" has not begun`)
			require.Equal(t, 1, r.rows("rebase.limits where held_until > now() + interval '4 hours'"))
		})
	}
}

func TestARefusalLetsTheRunningStepsFinish(t *testing.T) {
	r := newRig(t)
	r.run(func(ctx context.Context, job *rebase.Job) error {
		packing := make(chan struct{})
		var sibling sync.WaitGroup
		defer sibling.Wait()
		sibling.Go(func() {
			_, _ = rebase.Step(ctx, job, "pack", func(ctx context.Context) (int, error) {
				close(packing)
				r.Until(func() bool { return job.Save(ctx, 1) != nil }, "the invoice is refused")
				return 1, r.step(ctx, job, "label")
			})
		})
		<-packing
		return errors.Join(r.charge(ctx, job, errDeclined), r.step(ctx, job, "invoice"))
	}, pending, "card", "label")
	require.Equal(t, 2, r.rows("rebase.steps where kind = 'step'"))
}

// Inside a step, the error of an outage arrives before the context ends.
func TestNoFallbackFollowsAnInnerStepThatAnOutageHasUndone(t *testing.T) {
	r := newRig(t)
	r.Effects()
	job := r.run(func(ctx context.Context, job *rebase.Job) error {
		_, _ = rebase.Step(ctx, job, "pay", func(ctx context.Context) (int, error) {
			_ = effect(ctx, job, "card", func(tx pgx.Tx) error {
				return second(tx.Exec(ctx, `select pg_terminate_backend(pg_backend_pid())`))
			})
			return 1, r.step(ctx, job, "invoice")
		})
		return nil
	}, pending)
	require.Zero(t, job.Attempts, "it is a setback")
}

func TestAStepThatWasStillRunningAtAWaitIsCalledAgain(t *testing.T) {
	r := newRig(t)
	r.continues(func(ctx context.Context, job *rebase.Job) error {
		return second(rebase.Step(ctx, job, "card", func(context.Context) (int, error) {
			_ = r.await(context.WithoutCancel(t.Context()), job)
			return 0, harness.ErrBoom
		}))
	})
	require.Equal(t, succeeded, r.continues(r.invoicing(nil, ignores), "card", "ship").Status)
}

func TestRebasetestReportsAFailedStepOfAGroupAsAFailure(t *testing.T) {
	r := newRig(t)
	w := r.Worker(nil)
	w.Register(task, func(ctx context.Context, job *rebase.Job) error {
		return limited(ctx, false, 1, 2, func(ctx context.Context, i int) error {
			if i == 0 {
				return r.charge(ctx, job, errDeclined)
			}
			return r.step(ctx, job, "address")
		})
	}, nil)
	result := rebasetest.WorkOne(t, r.Pool, w, rebase.Task[any](task))
	require.Equal(t, rebase.EventFailed, result.Outcome)
	require.Equal(t, errDeclined, result.Err)
}

// A mailing sends 100 mails, of which each twentieth fails in its first calls.
type mailing struct {
	*rig
	limit    int // of the errgroup; 0 for a loop that collects its errors
	cause    error
	failures int64
	calls    [100]atomic.Int64
}

func (m *mailing) handle(ctx context.Context, job *rebase.Job) (all error) {
	send := func(ctx context.Context, i int) error {
		return second(rebase.Step(ctx, job, fmt.Sprint("mail ", i), func(context.Context) (int, error) {
			if m.calls[i].Add(1) <= m.failures && i%20 == 7 {
				return 0, m.cause
			}
			return 1, nil
		}))
	}
	if m.limit > 0 {
		return limited(ctx, false, m.limit, len(m.calls), send)
	}
	for i := range m.calls {
		all = errors.Join(all, send(ctx, i))
	}
	return all
}

// ends runs the job to its end, and requires its status, its runs and the number of the sent mails.
func (m *mailing) ends(status rebase.Status, runs, sent int) *rebase.Job {
	m.T.Helper()
	job := m.continues(m.handle)
	for job.FinishedAt == nil && job.Runs < runs {
		job = m.continues(m.handle)
	}
	require.Equal(m.T, status, job.Status, job.LastError)
	require.Equal(m.T, runs, job.Runs)
	require.Equal(m.T, sent, m.rows("rebase.steps where kind = 'step'"))
	return job
}

func TestAGroupSendsAllThatCanBeSentAndARetryDoesTheRest(t *testing.T) {
	t.Parallel()
	for _, limit := range []int{1, 4} {
		t.Run(fmt.Sprint(limit), func(t *testing.T) {
			m := &mailing{rig: newRig(t), limit: limit, cause: errUnavailable, failures: 3}
			m.ends(failed, 3, 95)
			require.EqualValues(t, 3, m.calls[7].Load())
			require.NoError(t, m.Q.Retry(t.Context(), m.id))
			m.ends(succeeded, 4, 100)
		})
	}
}

func TestPassingFailuresInAGroupCostOneAttempt(t *testing.T) {
	t.Parallel()
	for _, cause := range []error{errUnavailable, context.DeadlineExceeded} {
		t.Run(cause.Error(), func(t *testing.T) {
			m := &mailing{rig: newRig(t), limit: 4, cause: cause, failures: 1}
			m.ends(succeeded, 2, 100)
			m.Logged(1, "an attempt failed", cause.Error())
		})
	}
}

func TestALoopThatCollectsErrorsUsesAnAttemptForEachFailure(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	for failures, sent := range map[int64]int{1: 47, always: 7} {
		t.Run(fmt.Sprint(failures), func(t *testing.T) {
			m := &mailing{rig: newRig(t), cause: errUnavailable, failures: failures}
			require.Contains(t, m.ends(failed, 3, sent).LastError, useTry)
		})
	}
}
