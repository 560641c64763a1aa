package compat

// The workers of the third release know steps, but no tries and no values above 64 KiB.

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// orderOf runs a new job with a handler in which the step "charge" of the program flows is a Try with this outcome.
func orderOf(t *testing.T, value string, failure error, then func(context.Context, *rebase.Job) error) (r *harness.Rig, id int64) {
	r = harness.NewRig(t)
	r.Exec(`create table effects (n serial, what text)`)
	id = r.Enqueue("order", nil)
	for range 2 {
		require.NoError(t, rebase.Signal[string]("approved").Send(t.Context(), r.Q, id, "ann"))
	}
	r.Once("order", &rebase.WorkerOptions{Backoff: harness.At(time.Hour)}, func(ctx context.Context, job *rebase.Job) error {
		if _, _, err := rebase.Try(ctx, job, "charge", func(context.Context) (string, error) { return value, failure }, nil); err != nil {
			return err
		}
		return errors.Join(then(ctx, job), rebase.Permanent(nil))
	})
	return r, id
}

// "flows end" redrives the dead letters, and runs their handler, which calls StepTx.
func TestTheThirdReleaseTakesNoStoredFailureForASuccess(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	old := build(t, thirdRelease, "flows")
	effects := func(r *harness.Rig) string {
		return harness.Ask[string](r, `select coalesce(string_agg(left(what, 8), ', ' order by n), '') from effects`)
	}
	nothing := func(context.Context, *rebase.Job) error { return nil }
	refund := func(ctx context.Context, job *rebase.Job) error {
		_, err := rebase.Step(ctx, job, "refund", func(context.Context) (any, error) { return nil, harness.ErrBoom })
		return err
	}

	t.Run("a kept failure fails its attempts", func(t *testing.T) {
		r, id := orderOf(t, "", rebase.Permanent(nil), refund)
		run(t, old, r.Pool, "end")
		require.Empty(t, effects(r))
		require.Contains(t, r.Job(id).LastError, `step "charge": decode the stored value`)
	})
	t.Run("its Redrive deletes another failure", func(t *testing.T) {
		r, _ := orderOf(t, "", rebase.Permanent(nil), nothing)
		run(t, old, r.Pool, "end")
		require.Equal(t, "charge, pack, ship <pa", effects(r))
	})
	t.Run("it runs a step that has tries left", func(t *testing.T) {
		r, _ := orderOf(t, "", harness.ErrBoom, nothing)
		r.Exec(`update rebase.jobs set run_at = now()`)
		run(t, old, r.Pool, "end")
		require.Equal(t, "charge, pack, ship <pa", effects(r))
	})
	t.Run("it reads a large value", func(t *testing.T) {
		r, _ := orderOf(t, strings.Repeat("x", 1<<19), nil, nothing)
		run(t, old, r.Pool, "end")
		require.Equal(t, "pack, ship xxx", effects(r))
	})
}
