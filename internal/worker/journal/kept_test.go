package journal_test

// The rules of kept.go. The rows are those that the releases have stored; package compat runs the releases themselves.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/worker/journal"
)

// The column error of kept failures.
const (
	withoutCause = ""                                                       // schema version 32
	declined     = `{"causes": ["825ac54a5b4efa3f"], "followed": true}`     // errDeclined
	incomplete   = `{"causes": ["825ac54a5b4efa3f ?"], "followed": true}`   // it also has an own method Is
	thenDeclined = `{"causes": ["0123456789abcdef", "825ac54a5b4efa3f"]}`   // in the second call
	cancelled    = `{"causes": ["0123456789abcdef ? !"], "followed": true}` // by a sibling
)

// keeps leaves a job whose card has failed, and which has then run h to a wait.
func (r *rig) keeps(failure string, h rebase.Handler, seen ...any) {
	r.T.Helper()
	r.Exec(`insert into rebase.steps (job, kind, name, kept, error) values ($1, 'failed', 'card', true, nullif($2, ''))`, r.id, failure)
	r.continues(h, seen...)
}

// invoiced returns a job that awaits the payment of its invoice.
func invoiced(t *testing.T, failure string) *rig {
	r := newRig(t)
	r.keeps(failure, inOrder(r.stepping("invoice"), sleeping("paid")), "invoice")
	return r
}

// invoicing sends an invoice and awaits its payment if the card fails, and react returns nil for that error.
func (r *rig) invoicing(card error, react func(error) error) rebase.Handler {
	return func(ctx context.Context, job *rebase.Job) error {
		err := r.charge(ctx, job, card)
		if err == nil {
			return r.step(ctx, job, "ship")
		}
		if err := react(err); err != nil {
			return err
		}
		return inOrder(r.stepping("invoice"), sleeping("paid"), r.stepping("ship"))(ctx, job)
	}
}

// trying is invoicing after the change that the stop advises.
func (r *rig) trying(ctx context.Context, job *rebase.Job) error {
	_, failed, err := rebase.Try(ctx, job, "card", func(context.Context) (int, error) { r.note("card"); return 1, nil }, nil)
	if failed != nil {
		err = inOrder(r.stepping("invoice"), sleeping("paid"))(ctx, job)
	}
	if err != nil {
		return err
	}
	return r.step(ctx, job, "ship")
}

func ignores(error) error { return nil }

// expects returns a reaction that continues only if errors.Is has the answer for the target.
func expects(want bool, target error) func(error) error {
	return func(err error) error {
		if errors.Is(err, target) != want {
			return harness.ErrBoom
		}
		return nil
	}
}

const cardIsKept = `step "card" has failed in an earlier release, which has not stored the error itself`

func TestAKeptFailureLeadsEachRunToItsFallback(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		failure string
		react   func(error) error
	}{
		"no question":                    {withoutCause, ignores},
		"a match":                        {declined, expects(true, errDeclined)},
		"no match":                       {declined, expects(false, io.EOF)},
		"a match of an incomplete cause": {incomplete, expects(true, errDeclined)},
	} {
		t.Run(name, func(t *testing.T) {
			pgtest.InCheckExcept(t, "a match")
			r := invoiced(t, c.failure)
			h := r.invoicing(nil, c.react)
			r.continues(h)
			job := r.wakes(h, "ship")
			require.Equal(t, succeeded, job.Status)
			require.Equal(t, 1, job.Attempts)
		})
	}
}

func TestAJobStopsUntilItCallsTryIfItsKeptFailureCannotReplaceTheError(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		failure string
		react   func(error) error
	}{
		"errors.Is without a cause":        {withoutCause, expects(true, errDeclined)},
		"no match of an incomplete cause":  {incomplete, expects(false, io.EOF)},
		"errors.As only sets a variable":   {declined, func(err error) error { _ = errors.As(err, new(*statusError)); return nil }},
		"the handler returns it":           {declined, func(err error) error { return err }},
		"the handler returns its text":     {declined, func(err error) error { return fmt.Errorf("pay: %v", err) }},
		"the handler wraps it as it fails": {declined, func(err error) error { return rebase.Permanent(silentError{err}) }},
	} {
		t.Run(name, func(t *testing.T) {
			pgtest.InCheckExcept(t, "errors.As only sets a variable", "the handler returns it")
			r := invoiced(t, c.failure)
			r.expire()
			job := r.stops(r.invoicing(nil, c.react), cardIsKept)
			require.Regexp(t, fmt.Sprintf(`into a Try, .* with: rebase.* edit %d --forget-step 'card'$`, r.id), job.LastError)
			require.Zero(t, job.Attempts)
			require.Equal(t, succeeded, r.continues(r.trying, "ship").Status)
		})
	}
}

// A silentError wraps an error without its text.
type silentError struct{ error }

func (silentError) Error() string   { return "the payment has failed" }
func (e silentError) Unwrap() error { return e.error }

func TestARunStopsIfItBeginsAnotherStepAfterAKeptFailure(t *testing.T) {
	r := invoiced(t, declined)
	h := func(ctx context.Context, job *rebase.Job) error {
		if err := r.charge(ctx, job, nil); err != nil && err != errDeclined {
			return r.step(ctx, job, "mark as failed")
		}
		return r.step(ctx, job, "ship")
	}
	require.NotContains(t, r.stops(h, cardIsKept).LastError, "--new-path")
	require.NoError(t, r.Q.Edit(t.Context(), r.id, rebase.Edit{ForgetSteps: []string{"card"}}))
	require.Equal(t, succeeded, r.continues(h, "card", "ship").Status)
}

func TestAChangeAfterTheFallbackOfAKeptFailureIsAnOrdinaryChange(t *testing.T) {
	r := invoiced(t, declined)
	h := inOrder(r.tolerating("card", nil), r.stepping("invoice"), r.stepping("check"))
	r.stops(h, `step "check" is new, but the run has not reached the stored wait "paid"`)
}

func TestAJobWithAKeptFailureMayReturnEarly(t *testing.T) {
	t.Parallel()
	for name, failure := range map[string]string{"nil": withoutCause, "CompleteTx": declined} {
		t.Run(name, func(t *testing.T) {
			pgtest.InCheckExcept(t, "nil")
			r := invoiced(t, failure)
			require.Equal(t, succeeded, r.wakes(func(ctx context.Context, job *rebase.Job) error {
				_ = r.charge(ctx, job, nil)
				if name == "nil" {
					return nil
				}
				return pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error { return job.CompleteTx(ctx, tx) })
			}).Status)
		})
	}
}

func TestATryGetsAKeptFailureAndLeavesItForARollback(t *testing.T) {
	r := invoiced(t, withoutCause)
	r.continues(r.trying)
	r.continues(r.invoicing(nil, ignores))
	require.Equal(t, succeeded, r.wakes(r.trying, "ship").Status)
}

func TestAHandlerThatReturnsTheKeptFailureOfATryMakesADeadLetter(t *testing.T) {
	r := invoiced(t, declined)
	require.Equal(t, failed, r.continues(func(ctx context.Context, job *rebase.Job) error {
		_, failed, _ := rebase.Try(ctx, job, "card", returning(1), nil)
		return failed
	}).Status)
}

func TestALoopGetsItsKeptFailuresInTheirOrderAndThenCallsItsStep(t *testing.T) {
	r := newRig(t)
	r.keeps(thenDeclined, func(ctx context.Context, job *rebase.Job) error {
		return errors.Join(job.Sleep(ctx, "bank", 0), job.Sleep(ctx, "bank", time.Hour))
	})
	require.Equal(t, succeeded, r.wakes(func(ctx context.Context, job *rebase.Job) error {
		for {
			err := r.charge(ctx, job, nil)
			if err == nil {
				return nil
			}
			r.note(errors.Is(err, errDeclined))
			if err := job.Sleep(ctx, "bank", time.Hour); err != nil {
				return err
			}
		}
	}, false, true, "card").Status)
}

// The upgrade step of the changelog. Two of the four calls have failed before the upgrade.
func TestAPatchedLoopMakesItsRemainingCallsInATryAndGivesUp(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	r.keeps(thenDeclined, func(ctx context.Context, job *rebase.Job) error {
		return errors.Join(job.Sleep(ctx, "bank", 0), job.Sleep(ctx, "bank", time.Hour))
	})
	decline := func(context.Context) (int, error) { r.note("try"); return 0, errDeclined }
	h := func(ctx context.Context, job *rebase.Job) error {
		for left := 4; left > 0; left-- {
			patched, err := job.Patched(ctx, fmt.Sprint("calls left: ", left))
			if err != nil {
				return err
			}
			if patched {
				_, failed, err := rebase.Try(ctx, job, "card again", decline, &rebase.TryOptions{MaxAttempts: left, Backoff: harness.At(time.Hour)})
				if failed == nil {
					return err
				}
				break
			}
			if r.charge(ctx, job, errDeclined) == nil {
				return nil
			}
			if err := job.Sleep(ctx, "bank", time.Hour); err != nil {
				return err
			}
		}
		return r.step(ctx, job, "give up")
	}
	r.wakes(h, "try")
	job := r.wakes(h, "try", "give up")
	require.Equal(t, succeeded, job.Status)
	require.Equal(t, 1, job.Attempts)
}

// An operator forgets the wait after a late approval. The invoice has been paid, so the card must not be charged.
func TestAKeptFailureOutlastsAnEditOfTheWaitsOrThePath(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	for name, edit := range map[string]rebase.Edit{"a wait": {ForgetSteps: []string{"paid"}}, "the path": {NewPath: true}} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			earlier := func(ctx context.Context, job *rebase.Job) error { return job.Sleep(ctx, "bank", 0) }
			r.continues(inOrder(earlier, returnsBoom))
			r.keeps(declined, inOrder(earlier, r.stepping("invoice"), sleeping("paid")), "invoice")
			require.NoError(t, r.Q.Edit(t.Context(), r.id, edit))
			h := inOrder(earlier, r.invoicing(nil, ignores))
			require.Equal(t, pending, r.continues(h).Status)
			require.Equal(t, succeeded, r.wakes(h, "ship").Status)
		})
	}
}

func TestAKeptFailureOfAnotherStepsCancellationRefusesNothing(t *testing.T) {
	r := invoiced(t, cancelled)
	require.Equal(t, succeeded, r.wakes(func(ctx context.Context, job *rebase.Job) error {
		group, cancel := context.WithCancel(ctx)
		cancel()
		_ = errors.Join(r.step(ctx, job, "invoice"), r.charge(group, job, nil))
		return inOrder(sleeping("paid"), r.stepping("ship"))(ctx, job)
	}, "ship").Status)
}

func TestANestedStepRunsWheneverItsOuterStepDoes(t *testing.T) {
	r := invoiced(t, declined)
	r.Exec(`insert into rebase.steps (job, kind, name) values ($1, 'failed', 'pay')`, r.id)
	require.Equal(t, succeeded, r.continues(func(ctx context.Context, job *rebase.Job) error {
		return second(rebase.Step(ctx, job, "pay", func(ctx context.Context) (int, error) { return 1, r.charge(ctx, job, nil) }))
	}, "card").Status)
}

// The worker asks this after each handler.
func TestAJobWithoutStepsAllocatesNothingForKeptFailures(t *testing.T) {
	require.Zero(t, testing.AllocsPerRun(100, func() { (*journal.Journal)(nil).StopIfKept(harness.ErrBoom) }))
}
