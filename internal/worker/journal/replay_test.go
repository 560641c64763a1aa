package journal_test

// Guarantee 22: the rules of replay.go. programs_test.go has whole programs.

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/worker/journal"
)

// charge is a step that notes its call, and ends with err.
func (r *rig) charge(ctx context.Context, job *rebase.Job, err error) error {
	return second(rebase.Step(ctx, job, "card", func(context.Context) (int, error) { r.note("card"); return 1, err }))
}

// invoicing sends an invoice and awaits its payment if the card fails.
func (r *rig) invoicing(card error) rebase.Handler {
	return func(ctx context.Context, job *rebase.Job) error {
		if r.charge(ctx, job, card) == nil {
			return nil
		}
		return inOrder(r.stepping("invoice"), r.await, r.stepping("ship"), returnsBoom)(ctx, job)
	}
}

func TestAFailedStepDoesNotRunAgainAfterItsFallbackHasBegunToWait(t *testing.T) {
	r := newRig(t)
	r.continues(r.invoicing(harness.ErrBoom), "card", "invoice")
	r.continues(r.invoicing(nil))
	r.send(1)
	r.continues(r.invoicing(nil), 1, "ship")
	require.NoError(t, r.Q.Edit(t.Context(), r.id, rebase.Edit{NewPath: true}))
	r.continues(r.invoicing(nil), 1)
	require.NoError(t, r.Q.Edit(t.Context(), r.id, rebase.Edit{ForgetSteps: []string{"card"}}))
	require.Equal(t, succeeded, r.continues(r.invoicing(nil), "card").Status)
}

func TestAJobKeepsItsFailureWhenANewPathLeadsToAnotherWait(t *testing.T) {
	r := newRig(t)
	r.continues(r.invoicing(harness.ErrBoom), "card", "invoice")
	require.NoError(t, r.Q.Edit(t.Context(), r.id, rebase.Edit{NewPath: true}))
	for range 2 {
		r.continues(inOrder(r.tolerating("card", nil), sleeping("reminder")))
	}
}

// A silentError wraps an error without its text.
type silentError struct{ error }

func (silentError) Error() string   { return "the payment has failed" }
func (e silentError) Unwrap() error { return e.error }

func TestAReturnedReplayCostsNoAttemptOnlyOnce(t *testing.T) {
	t.Parallel()
	for name, wrap := range map[string]func(error) error{
		"unchanged": func(err error) error { return err },
		"silent":    func(err error) error { return silentError{err} },
		"as text":   func(err error) error { return fmt.Errorf("pay: %v", err) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			h := func(ctx context.Context, job *rebase.Job) error {
				err := r.charge(ctx, job, harness.ErrBoom)
				if err := job.Sleep(ctx, "pause", 0); err != nil {
					return err
				}
				return wrap(err)
			}
			require.Equal(t, 1, r.continues(h, "card").Attempts)
			require.Equal(t, 2, r.continues(h, "card").Attempts)
			job := r.continues(h, "card")
			require.Equal(t, failed, job.Status)
			require.Equal(t, []string{"failed card", "snoozed card", "failed card", "failed card"}, history(job))
		})
	}
}

func TestARunGivesUpAllFailuresThatItReturnsAndNoOther(t *testing.T) {
	r := newRig(t)
	h := func(ctx context.Context, job *rebase.Job) error {
		failing := func(name string) error {
			return second(rebase.Step(ctx, job, name, func(context.Context) (int, error) {
				r.note(name)
				return 0, harness.ErrBoom
			}))
		}
		_ = failing("card")
		err := errors.Join(failing("mail"), failing("sms"), job.Sleep(ctx, "pause", 0))
		outcome, _ := bridge.Outcome(job, nil, err) // of a span
		r.note(outcome)
		return err
	}
	r.continues(h, "card", "mail", "sms", "failed")
	r.continues(h, "snoozed", "mail", "sms", "failed")
}

func TestAJobKeepsNoFailureThatAnInterruptionHasCaused(t *testing.T) {
	r := newRig(t)
	h := func(ctx context.Context, job *rebase.Job, f work) (int, error) {
		detached := context.WithoutCancel(ctx)
		n, _ := rebase.Step(detached, job, "import", func(context.Context) (int, error) {
			n, _ := f(ctx)
			return n, ctx.Err()
		})
		return n, job.Sleep(detached, "pause", 0)
	}
	r.interrupt(rebase.ErrLeaseLost, h)
	require.Equal(t, 1, r.rows("rebase.steps where kind = 'wait'"))
	require.Equal(t, "100", r.resume(h))
}

// While the handler's goroutine is in a step, other goroutines get the error of an outage before the context ends.
func TestAJobKeepsNoFailureThatAnOutageHasCaused(t *testing.T) {
	r := newRig(t)
	r.Effects()
	r.continues(func(ctx context.Context, job *rebase.Job) error {
		packing := make(chan struct{})
		var payment sync.WaitGroup
		payment.Go(func() {
			<-packing
			_ = effect(ctx, job, "card", func(tx pgx.Tx) error {
				return second(tx.Exec(ctx, `select pg_terminate_backend(pg_backend_pid())`))
			})
			_ = r.await(ctx, job)
		})
		return second(rebase.Step(ctx, job, "pack", func(context.Context) (int, error) {
			close(packing)
			payment.Wait()
			return 1, nil
		}))
	})
	require.Equal(t, 1, r.rows("rebase.steps where kind = 'wait'"))
	require.Equal(t, succeeded, r.continues(r.invoicing(nil), "card").Status)
}

func TestAStepThatWasStillRunningAtAWaitIsCalledAgain(t *testing.T) {
	r := newRig(t)
	r.continues(func(ctx context.Context, job *rebase.Job) error {
		return second(rebase.Step(ctx, job, "card", func(context.Context) (int, error) {
			_ = r.await(context.WithoutCancel(t.Context()), job)
			return 0, harness.ErrBoom
		}))
	})
	require.Equal(t, succeeded, r.continues(r.invoicing(nil), "card").Status)
}

func TestANestedStepRunsWheneverItsOuterStepDoes(t *testing.T) {
	r := newRig(t)
	h := func(card error) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error {
			_, err := rebase.Step(ctx, job, "pay", func(ctx context.Context) (int, error) { return 1, r.charge(ctx, job, card) })
			return errors.Join(err, job.Sleep(ctx, "pause", 0))
		}
	}
	r.continues(h(harness.ErrBoom), "card")
	job := r.continues(h(nil), "card")
	require.Equal(t, succeeded, job.Status)
	require.Equal(t, 3, job.Runs)
}

func TestACheckpointDoesNotLetAFailedStepRunAgainBehindItsFallback(t *testing.T) {
	r := newRig(t)
	h := func(card error) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error {
			if err := errors.Join(job.Saved(new(int)), job.Save(ctx, 1)); err != nil {
				return err
			}
			return r.invoicing(card)(ctx, job)
		}
	}
	r.continues(h(harness.ErrBoom), "card", "invoice")
	r.continues(h(nil))
	r.send(1)
	r.continues(h(nil), 1, "ship")
}

func TestALoopThatSavesItsRoundBeforeEachSleepCallsItsStepAgain(t *testing.T) {
	r := newRig(t)
	h := func(card error) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error {
			var round int
			if err := job.Saved(&round); err != nil || r.charge(ctx, job, card) == nil {
				return err
			}
			return errors.Join(job.Save(ctx, round+1), job.Sleep(ctx, fmt.Sprint("pause ", round), time.Hour))
		}
	}
	r.continues(h(harness.ErrBoom), "card")
	r.continues(h(harness.ErrBoom)) // only this run shows that the checkpoint skips the wait
	r.continues(h(harness.ErrBoom), "card")
	require.Equal(t, succeeded, r.continues(h(nil), "card").Status)
}

// The worker asks this after each handler.
func TestAJobWithoutStepsAllocatesNothingForReplayedErrors(t *testing.T) {
	require.Zero(t, testing.AllocsPerRun(100, func() { _, _ = (*journal.Journal)(nil).Answered(nil) }))
}
