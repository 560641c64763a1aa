package journal_test

// Guarantee 22: a later run takes the branch that the first one took after a step's error, or does not continue.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

var errPending = errors.New("pending")

// A statusError is the answer of another service.
type statusError struct{ status int }

func (e *statusError) Error() string { return fmt.Sprint("status ", e.status) }

// errAccepted is recognised by both isPending and hasStatus.
var errAccepted = fmt.Errorf("pay: %w", errors.Join(errPending, &statusError{202}))

func isPending(err error) bool { return errors.Is(err, errPending) }

func hasStatus(err error) bool {
	_, ok := errors.AsType[*statusError](err)
	return ok
}

var questions = map[string]func(error) bool{"Is": isPending, "As": hasStatus}

// card returns the step "card", which fails with these errors and then succeeds. It notes the outcome of each call.
func (r *rig) card(errs ...error) rebase.Handler {
	return func(ctx context.Context, job *rebase.Job) error {
		return second(rebase.Step(ctx, job, "card", func(context.Context) (int, error) {
			if len(errs) == 0 {
				r.note("charged")
				return 1, nil
			}
			r.note("refused")
			err := errs[0]
			errs = errs[1:]
			return 0, err
		}))
	}
}

// wakes ends the job's waits, and requires that the runs which follow have the notes and do not stop.
func (r *rig) wakes(h rebase.Handler, seen ...any) *rebase.Job {
	r.T.Helper()
	r.expire()
	return r.continues(h, seen...)
}

// stopsMisled ends the job's waits, and requires a stop that names the repair.
func (r *rig) stopsMisled(h rebase.Handler) {
	r.T.Helper()
	r.expire()
	job := r.stops(h, `step "card" has failed in an earlier run, and the handler has not recognised the replayed error`)
	require.Contains(r.T, job.LastError, "return it as the step's value")
	require.Regexp(r.T, fmt.Sprintf(`with: rebase.* edit %d --forget-step 'card'$`, r.id), job.LastError)
	require.NotContains(r.T, job.LastError, "--new-path")
	require.Zero(r.T, job.Attempts)
}

// otherBranches are what a handler does after a kind of failure that it does not expect.
var otherBranches = map[string]func(context.Context, *rig, *rebase.Job, error) error{
	"nil":       func(context.Context, *rig, *rebase.Job, error) error { return nil },
	"the error": func(_ context.Context, _ *rig, _ *rebase.Job, err error) error { return err },
	"own error": func(context.Context, *rig, *rebase.Job, error) error { return harness.ErrBoom },
	"Permanent": func(context.Context, *rig, *rebase.Job, error) error { return rebase.Permanent(harness.ErrBoom) },
	"Snooze":    func(context.Context, *rig, *rebase.Job, error) error { return rebase.Snooze(time.Hour) },
	"a step": func(ctx context.Context, r *rig, job *rebase.Job, _ error) error {
		_ = r.step(ctx, job, "mark as failed")
		return r.step(context.WithoutCancel(ctx), job, "apologise")
	},
	"a wait": func(ctx context.Context, _ *rig, job *rebase.Job, _ error) error {
		return job.Sleep(ctx, "review", time.Hour)
	},
	"a patch": func(ctx context.Context, r *rig, job *rebase.Job, _ error) error {
		if patched, err := job.Patched(ctx, "check"); err == nil {
			r.note(patched)
		}
		return nil
	},
	"a checkpoint": func(ctx context.Context, r *rig, job *rebase.Job, _ error) error {
		if job.Save(ctx, "failed") == nil {
			r.note("saved")
		}
		return nil
	},
	"CompleteTx": func(ctx context.Context, r *rig, job *rebase.Job, _ error) error {
		_ = pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error { return job.CompleteTx(ctx, tx) })
		return nil
	},
}

func TestALoopCallsItsStepAgainWhateverItWouldDoAfterAnotherKindOfFailure(t *testing.T) {
	t.Parallel()
	for question, isExpected := range questions {
		for branch, otherwise := range otherBranches {
			t.Run(question+" "+branch, func(t *testing.T) {
				pgtest.InCheckExcept(t, "As CompleteTx", "As Snooze", "As a patch", "As a wait", "As own error",
					"Is Permanent", "Is a checkpoint", "Is a step", "Is nil", "Is the error")
				r := newRig(t)
				card := r.card(errAccepted)
				h := func(ctx context.Context, job *rebase.Job) error {
					for {
						switch err := card(ctx, job); {
						case err == nil:
							return r.step(ctx, job, "ship")
						case !isExpected(err):
							return otherwise(ctx, r, job, err)
						}
						if err := job.Sleep(ctx, "bank", time.Hour); err != nil {
							return err
						}
					}
				}
				r.continues(h, "refused")
				job := r.wakes(h, "charged", "ship")
				require.Equal(t, succeeded, job.Status)
				require.Equal(t, 1, job.Attempts)
			})
		}
	}
}

// fallingBackIf sends an invoice after an expected failure of the card.
func (r *rig) fallingBackIf(isExpected func(error) bool, branch string, card rebase.Handler) rebase.Handler {
	return func(ctx context.Context, job *rebase.Job) error {
		switch err := card(ctx, job); {
		case err == nil:
			return r.step(ctx, job, "ship")
		case !isExpected(err):
			return otherBranches[branch](ctx, r, job, err)
		}
		return inOrder(r.stepping("invoice"), sleeping("paid"), r.stepping("ship"))(ctx, job)
	}
}

func TestErrorsIsLeadsEachRunToTheSameFallback(t *testing.T) {
	r := newRig(t)
	h := r.fallingBackIf(isPending, "the error", r.card(errAccepted))
	r.continues(h, "refused", "invoice")
	require.Equal(t, succeeded, r.wakes(h, "ship").Status)
}

func TestAMisledRunStopsIfAStepHasFollowedTheFailure(t *testing.T) {
	t.Parallel()
	for branch := range otherBranches {
		t.Run(branch, func(t *testing.T) {
			r := newRig(t)
			card := r.card(errAccepted)
			h := r.fallingBackIf(hasStatus, branch, card)
			r.continues(h, "refused", "invoice")
			r.stopsMisled(h)
			require.Equal(t, succeeded, r.continues(r.fallingBackIf(isPending, branch, card), "ship").Status)
		})
	}
}

func TestARunStopsIfItReturnsAnErrorThatItHasComparedDirectly(t *testing.T) {
	r := newRig(t)
	h := r.fallingBackIf(func(err error) bool { return err == errPending }, "the error", r.card(errPending))
	r.continues(h, "refused", "invoice")
	r.stopsMisled(h)
}

func TestAFallbackOfAnEarlierAttemptHasAlsoFollowedTheFailure(t *testing.T) {
	r := newRig(t)
	card := r.card(errAccepted, errAccepted)
	r.continues(func(ctx context.Context, job *rebase.Job) error {
		return errors.Join(card(ctx, job), r.step(ctx, job, "invoice"))
	}, "refused", "invoice")
	r.Exec(`update rebase.jobs set attempts = 0`)
	h := r.fallingBackIf(hasStatus, "the error", card)
	r.continues(h, "refused")
	r.stopsMisled(h)
}

func TestNeitherACheckpointNorANewPathLetsAMisledRunContinue(t *testing.T) {
	t.Parallel()
	for _, freedom := range []string{"checkpoint", "new path"} {
		t.Run(freedom, func(t *testing.T) {
			r := newRig(t)
			h := r.fallingBackIf(hasStatus, "a step", r.card(errAccepted))
			if freedom == "checkpoint" {
				h = inOrder(func(ctx context.Context, job *rebase.Job) error {
					return errors.Join(job.Saved(new(int)), job.Save(ctx, 1))
				}, h)
			}
			r.continues(h, "refused", "invoice")
			if freedom == "new path" {
				require.NoError(t, r.Q.Edit(t.Context(), r.id, rebase.Edit{NewPath: true}))
			}
			r.stopsMisled(h)
		})
	}
}

func TestForgettingTheStepFreesAJobThatToleratesAKindOfFailure(t *testing.T) {
	t.Parallel()
	_, missing := os.Stat(filepath.Join(t.TempDir(), "none"))
	var many []error
	for i := range 100 {
		many = append(many, &statusError{i})
	}
	for name, kind := range map[string]struct {
		err        error
		isExpected func(error) bool
	}{
		"a type":           {&statusError{409}, hasStatus},
		"an own method Is": {missing, func(err error) bool { return errors.Is(err, fs.ErrNotExist) }},
		"very many errors": {errors.Join(append(many, errPending)...), isPending},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			h := r.fallingBackIf(kind.isExpected, "the error", r.card(kind.err, kind.err))
			r.continues(h, "refused", "invoice")
			r.stopsMisled(h)
			require.NoError(t, r.Q.Edit(t.Context(), r.id, rebase.Edit{ForgetSteps: []string{"card"}}))
			require.Equal(t, succeeded, r.continues(h, "refused", "ship").Status)
		})
	}
}

func TestAFailureWithoutACauseIsGivenUpInsteadOfStoppingItsJob(t *testing.T) {
	t.Parallel()
	for question, isExpected := range questions {
		for _, branch := range []string{"the error", "nil"} {
			t.Run(question+" "+branch, func(t *testing.T) {
				r := newRig(t)
				h := r.fallingBackIf(isExpected, branch, r.card(errAccepted, errAccepted))
				r.continues(h, "refused", "invoice")
				r.Exec(`update rebase.steps set error = null where kind = 'failed'`)
				require.Equal(t, succeeded, r.wakes(h, "refused", "ship").Status)
			})
		}
	}
}

// dunning sends a mail and sleeps after each pending payment, and sends an invoice for a declined one.
func (r *rig) dunning(isExpected func(error) bool, card rebase.Handler) rebase.Handler {
	return func(ctx context.Context, job *rebase.Job) error {
		for day := 0; ; day++ {
			switch err := card(ctx, job); {
			case errors.Is(err, errDeclined):
				return inOrder(r.stepping("invoice"), sleeping("paid"), r.stepping("ship"))(ctx, job)
			case !isExpected(err):
				return err
			}
			if err := inOrder(r.stepping(fmt.Sprint("mail ", day)), sleeping("day"))(ctx, job); err != nil {
				return err
			}
		}
	}
}

func TestEachRoundOfALoopGetsItsOwnKindOfFailure(t *testing.T) {
	r := newRig(t)
	h := r.dunning(isPending, r.card(errAccepted, errPending, errDeclined))
	r.continues(h, "refused", "mail 0")
	r.wakes(h, "refused", "mail 1")
	r.wakes(h, "refused", "invoice")
	require.Equal(t, succeeded, r.wakes(h, "ship").Status)
}

func TestALoopWithAStepBeforeItsSleepStopsAfterErrorsAs(t *testing.T) {
	r := newRig(t)
	h := r.dunning(hasStatus, r.card(errAccepted))
	r.continues(h, "refused", "mail 0")
	r.stopsMisled(h)
}

func TestARunThatOnlyReplaysAFailureDoesNotWriteIt(t *testing.T) {
	r := newRig(t)
	h := inOrder(r.fallingBackIf(isPending, "the error", r.card(errPending)), sleeping("delivered"))
	version := func() string {
		return harness.Ask[string](r.Rig, `select xmin::text from rebase.steps where kind = 'failed'`)
	}
	r.continues(h, "refused", "invoice")
	first := version()
	r.wakes(h, "ship")
	require.Equal(t, first, version())
}

func TestARunMayReturnEarlyUnlessAQuestionIsUnanswered(t *testing.T) {
	t.Parallel()
	for name, ask := range map[string]func(error) bool{
		"no question": func(error) bool { return false },
		"a match":     isPending,
		"no match":    func(err error) bool { return errors.Is(err, context.Canceled) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			card := r.card(errAccepted)
			h := func(ctx context.Context, job *rebase.Job) error {
				ask(card(ctx, job))
				if paid := job.Runs > 1; paid {
					return nil
				}
				return inOrder(r.stepping("remind"), sleeping("day"))(ctx, job)
			}
			r.continues(h, "refused", "remind")
			require.Equal(t, succeeded, r.wakes(h).Status)
		})
	}
}

func TestAQuestionMisleadsNoRunThatThenReachesAStoredStep(t *testing.T) {
	r := newRig(t)
	card := r.card(errAccepted)
	h := func(ctx context.Context, job *rebase.Job) error {
		hasStatus(card(ctx, job)) // only for a log line
		if err := r.step(ctx, job, "remind"); err != nil || job.Runs > 1 {
			return err
		}
		return job.Sleep(ctx, "day", time.Hour)
	}
	r.continues(h, "refused", "remind")
	require.Equal(t, succeeded, r.wakes(h).Status)
}

func TestAFailedReadBeforeTheWaitChargesNoCard(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		ask  func(error) bool
		read error
	}{
		"without a question":         {func(error) bool { return false }, harness.ErrBoom},
		"an outage after a question": {hasStatus, harness.PgError("57P01")},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			card := r.card(errAccepted)
			h := func(ctx context.Context, job *rebase.Job) error {
				c.ask(card(ctx, job))
				if job.Runs == 2 {
					return c.read
				}
				return inOrder(sleeping("transfer"), r.stepping("ship"))(ctx, job)
			}
			r.continues(h, "refused")
			require.Equal(t, pending, r.wakes(h).Status)
			require.Equal(t, succeeded, r.continues(h, "ship").Status)
		})
	}
}

func TestAnImportResumesAtItsCheckpointAfterAToleratedFailure(t *testing.T) {
	t.Parallel()
	for name, ask := range map[string]func(error) bool{"no question": func(error) bool { return false }, "As": hasStatus} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			card := r.card(errAccepted, errAccepted, errAccepted)
			h := func(ctx context.Context, job *rebase.Job) error {
				ask(card(ctx, job))
				var page int
				err := job.Saved(&page)
				for ; err == nil && page < 2; page++ {
					err = errors.Join(r.step(ctx, job, fmt.Sprint("page ", page)), job.Save(ctx, page+1), job.Sleep(ctx, fmt.Sprint("pause ", page), time.Hour))
				}
				return err
			}
			r.continues(h, "refused", "page 0")
			r.wakes(h, "page 1")
			require.Equal(t, succeeded, r.wakes(h).Status)
		})
	}
}

func TestMiddlewareLearnsThatTheNilOfAMisledRunIsNoSuccess(t *testing.T) {
	r := newRig(t)
	card := r.card(errAccepted)
	h := func(ctx context.Context, job *rebase.Job) error {
		if hasStatus(card(ctx, job)) {
			return job.Sleep(ctx, "bank", time.Hour)
		}
		return nil
	}
	r.continues(h, "refused")
	r.expire()
	var errs []error
	r.Once(task, &rebase.WorkerOptions{Middleware: []rebase.Middleware{func(next rebase.Handler) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error {
			errs = append(errs, next(ctx, job))
			return nil
		}
	}}}, h)
	require.ErrorContains(t, errs[0], `step "card" has failed in an earlier run`)
	require.Equal(t, "snoozed card", history(r.Job(r.id))[0])
}

// An operator forgets the wait after a late approval. The invoice has been paid, so the card must not be charged.
func TestAFailureOutlastsTheWaitThatAnEditForgets(t *testing.T) {
	t.Parallel()
	for name, rounds := range map[string]int{"at the first call": 0, "after another round": 1} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			card := r.card(slices.Repeat([]error{errAccepted}, rounds+1)...)
			h := r.fallingBackIf(isPending, "the error", func(ctx context.Context, job *rebase.Job) error {
				for range rounds {
					_ = card(ctx, job)
					if err := job.Sleep(ctx, "bank", time.Hour); err != nil {
						return err
					}
				}
				return card(ctx, job)
			})
			for range rounds {
				r.continues(h, "refused")
				r.expire()
			}
			r.continues(h, "refused", "invoice")
			require.NoError(t, r.Q.Edit(t.Context(), r.id, rebase.Edit{ForgetSteps: []string{"paid"}}))
			require.Equal(t, pending, r.continues(h).Status)
			require.Equal(t, succeeded, r.wakes(h, "ship").Status)
		})
	}
}

func TestALoopCallsItsStepAgainAfterTheWaitThatReplacesAForgottenOne(t *testing.T) {
	r := newRig(t)
	card := r.card(errAccepted)
	h := func(ctx context.Context, job *rebase.Job) error {
		for card(ctx, job) != nil {
			if err := r.await(ctx, job); err != nil {
				return err
			}
		}
		return nil
	}
	r.continues(h, "refused")
	require.NoError(t, r.Q.Edit(t.Context(), r.id, rebase.Edit{ForgetSteps: []string{string(approved)}}))
	r.send(1)
	require.Equal(t, succeeded, r.continues(h, 1, "charged").Status)
}

func TestTheStopAfterAComparisonOfTextsWarnsOfTheNewPath(t *testing.T) {
	r := newRig(t)
	hasText := func(err error) bool { return strings.Contains(err.Error(), "pending") }
	h := r.fallingBackIf(hasText, "a step", r.card(errAccepted))
	r.continues(h, "refused", "invoice")
	r.expire()
	job := r.stops(h, `step "mark as failed" is new, but the run has not reached the stored wait "paid"`)
	require.Contains(t, job.LastError, "a new path would continue without that step's work")
}

func TestAnEditThatForgetsAStepLetsAStoppedJobContinueImmediately(t *testing.T) {
	r := newRig(t)
	h := r.fallingBackIf(hasStatus, "nil", r.card(errAccepted))
	r.continues(h, "refused", "invoice")
	r.stopsMisled(h)
	r.Exec(`update rebase.jobs set run_at = now() + interval '1 hour'`)
	require.NoError(t, r.Q.Edit(t.Context(), r.id, rebase.Edit{ForgetSteps: []string{"card"}}))
	require.Equal(t, 1, r.Count(`run_at <= now()`))
}

// The handler returns the group's error after a wait. A replayed cancellation would cancel the card's next call.
func TestAJobGivesUpTheCancellationsThatAFailureHasCaused(t *testing.T) {
	r := newRig(t)
	card := r.card(errPending)
	calls := 0
	h := func(ctx context.Context, job *rebase.Job) error {
		reserving := make(chan struct{})
		begun := sync.OnceFunc(func() { close(reserving) })
		err := together(func(ctx context.Context, job *rebase.Job) error {
			defer begun()
			return second(rebase.Step(ctx, job, "reserve", func(ctx context.Context) (int, error) {
				begun()
				calls++
				if calls == 1 {
					<-ctx.Done()
				}
				return 1, ctx.Err()
			}))
		}, func(ctx context.Context, job *rebase.Job) error {
			if job.Runs != 2 { // in that run, both errors are replayed
				<-reserving
			}
			return card(ctx, job)
		})(ctx, job)
		if err == nil {
			return nil
		}
		return cmp.Or(job.Sleep(ctx, "cool down", time.Hour), err)
	}
	r.continues(h, "refused")
	job := r.wakes(h, "charged")
	require.Equal(t, succeeded, job.Status)
	require.Equal(t, 3, job.Runs, "one run gives up both failures")
}

func TestAJobKeepsACancellationThatAFallbackHasFollowedWhenItGivesUpAnotherFailure(t *testing.T) {
	r := newRig(t)
	card := r.card(errPending)
	h := func(ctx context.Context, job *rebase.Job) error {
		group, cancel := context.WithCancel(ctx)
		defer cancel()
		_, _ = rebase.Step(group, job, "reserve", func(ctx context.Context) (int, error) {
			r.note("reserve")
			cancel()
			return 0, ctx.Err()
		})
		if err := r.step(ctx, job, "backorder"); err != nil {
			return err
		}
		err := card(ctx, job)
		return cmp.Or(job.Sleep(ctx, "cool down", time.Hour), err)
	}
	r.continues(h, "reserve", "backorder", "refused")
	require.Equal(t, succeeded, r.wakes(h, "charged").Status)
}
