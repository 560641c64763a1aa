package journal_test

// Guarantees 4 and 19: the rules of discarded.go.

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// together runs the handlers as errgroup.WithContext does.
func together(all ...rebase.Handler) rebase.Handler {
	return func(ctx context.Context, job *rebase.Job) error {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		var group sync.WaitGroup
		for _, h := range all {
			group.Go(func() {
				if err := h(ctx, job); err != nil {
					cancel(err)
				}
			})
		}
		group.Wait()
		return context.Cause(ctx)
	}
}

// cancelledBy runs h in a group with the sibling. The work of h imports 40 rows, and ends when the sibling has cancelled
// the group.
func (r *rig) cancelledBy(sibling rebase.Handler, h importer) rebase.Handler {
	return func(ctx context.Context, job *rebase.Job) error {
		importing := make(chan struct{})
		return together(func(group context.Context, job *rebase.Job) error {
			return second(h(group, job, func(context.Context) (int, error) {
				r.note("import")
				close(importing)
				<-group.Done()
				return 40, nil
			}))
		}, func(ctx context.Context, job *rebase.Job) error {
			<-importing
			return sibling(ctx, job)
		})(ctx, job)
	}
}

func requireAdviceOnGroups(t *testing.T, job *rebase.Job) {
	t.Helper()
	require.Regexp(t, `step "import": context canceled .*errgroup\.WithContext.*context\.WithoutCancel`, job.LastError)
}

func TestAStepThatASiblingCancelsIsNotStored(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	for _, name := range []string{"Step", "StepTx", "Try", "TryTx"} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.Effects()
			job := r.run(r.cancelledBy(returnsBoom, importers[name]), pending, "import")
			require.Equal(t, 1, job.Attempts)
			require.Contains(t, job.LastError, harness.ErrBoom.Error())
			requireAdviceOnGroups(t, job)
			require.Zero(t, r.rows("rebase.steps"))
			require.Zero(t, r.rows("effects"))
			r.runNow()
			require.Equal(t, "100", r.resume(importers[name]))
		})
	}
}

// freeSiblings end a run without using an attempt.
var freeSiblings = map[string]rebase.Handler{
	"Snooze": func(ctx context.Context, job *rebase.Job) error {
		return second(rebase.Step(ctx, job, "poll", func(context.Context) (int, error) { return 0, rebase.Snooze(5 * time.Hour) }))
	},
	"RateLimited": answering(rebase.RateLimited(5*time.Hour, nil)),
	"a wait":      sleeping("pause"),
}

func TestARunThatDiscardsAStepUsesAnAttemptEvenIfItSnoozesOrWaits(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	for name, sibling := range freeSiblings {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			h := r.cancelledBy(sibling, importers["Step"])
			job := r.continues(h, "import")
			require.Equal(t, []string{"failed import"}, history(job))
			requireAdviceOnGroups(t, job)
			require.Equal(t, name != "a wait", time.Until(job.RunAt) > 4*time.Hour, "the sibling's delay applies")
			require.Equal(t, name == "RateLimited", r.rows("rebase.limits where held_until > now()") == 1)
			for range 2 {
				r.Exec(`update rebase.limits set held_until = null`)
				job = r.continues(h, "import")
			}
			require.Equal(t, failed, job.Status)
		})
	}
}

func TestASiblingsSnoozeStaysFreeUnlessTheNextRunRepeatsADiscardedStep(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	step := importers["Step"]
	for name, h := range map[string]importer{
		"without cancel": func(ctx context.Context, job *rebase.Job, f work) (int, error) {
			return step(context.WithoutCancel(ctx), job, f)
		},
		"the function fails": func(ctx context.Context, job *rebase.Job, f work) (int, error) {
			return step(ctx, job, func(ctx context.Context) (int, error) { return 0, errors.Join(second(f(ctx)), ctx.Err()) })
		},
		"called again": func(ctx context.Context, job *rebase.Job, f work) (int, error) {
			_, _ = step(ctx, job, f)
			return step(context.WithoutCancel(ctx), job, returning(100))
		},
		"inside a stored step": func(ctx context.Context, job *rebase.Job, f work) (int, error) {
			return rebase.Step(context.WithoutCancel(ctx), job, "outer", func(inner context.Context) (int, error) {
				inner, cancel := context.WithCancel(inner)
				defer cancel()
				_, _ = step(inner, job, func(ctx context.Context) (int, error) { defer cancel(); return f(ctx) })
				return 0, nil
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			job := r.run(r.cancelledBy(freeSiblings["Snooze"], h), pending, "import")
			require.Zero(t, job.Attempts, job.LastError)
		})
	}
}

func TestAStepThatCollectsUntilItsCallersDeadlineIsStored(t *testing.T) {
	r := newRig(t)
	r.Until(func() bool { // on a busy machine, the deadline can pass before the step begins
		r.runNow()
		r.Once(task, nil, func(ctx context.Context, job *rebase.Job) error {
			ctx, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
			defer cancel()
			_, _ = rebase.Step(ctx, job, "collect", func(ctx context.Context) (int, error) { <-ctx.Done(); return 40, nil })
			return rebase.Snooze(time.Hour)
		})
		return r.rows(`rebase.steps where kind = 'step' and value::text = '40'`) == 1
	}, "the step is stored")
}

func TestAStepThatRunsWhenItsJobStopsIsNotStored(t *testing.T) {
	r := newRig(t)
	r.continues(func(ctx context.Context, job *rebase.Job) error {
		return errors.Join(second(rebase.Step(ctx, job, "size", returning("large"))), harness.ErrBoom)
	})
	misfit := func(ctx context.Context, job *rebase.Job) error {
		return second(rebase.Step(ctx, job, "size", returning(1)))
	}
	require.True(t, isStopped(r.runDue(r.cancelledBy(misfit, importers["Step"]), "import")))
	require.Equal(t, "100", string(r.continues(func(ctx context.Context, job *rebase.Job) error {
		n, _ := importers["Step"](ctx, job, returning(100))
		return job.SetResult(n)
	}).Result))
}

// The handler tolerates errors, so it would also tolerate the refusal of the second call, and succeed without the step.
func TestAStepTxCanBeCalledAgainAfterItsTransactionWasCancelled(t *testing.T) {
	r := newRig(t)
	job := r.continues(func(ctx context.Context, job *rebase.Job) error {
		group, cancel := context.WithCancel(ctx)
		defer cancel()
		job.WrapSteps(func(ctx context.Context, _ string, step func(context.Context) error) {
			cancel() // before the transaction begins
			_ = step(ctx)
		})
		reserve := func(context.Context, pgx.Tx) (int, error) {
			r.note("reserve")
			return 1, nil
		}
		_, err := rebase.StepTx(group, job, "reserve", reserve)
		r.note(errors.Is(err, context.Canceled))
		_, _ = rebase.StepTx(ctx, job, "reserve", reserve)
		return nil
	}, true, "reserve")
	require.Equal(t, succeeded, job.Status)
}
