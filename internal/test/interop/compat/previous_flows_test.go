package compat

// Sequences, dependencies, steps, waits and the rates of lanes after a rollback.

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
)

func TestThePreviousReleaseContinuesTodaysFlows(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	continueFlows(t, today, previous)
}

// Guarantee 19, during the deploy that rolls back.
func TestThePreviousReleaseContinuesAWorkflowThatTodaysWorkerHandsOver(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`create table effects (n serial, what text)`)
	id := r.Enqueue("order", nil)
	w := r.Worker(nil)
	w.Register("order", func(ctx context.Context, job *rebase.Job) error {
		_, _ = rebase.StepTx(ctx, job, "charge", func(ctx context.Context, tx pgx.Tx) (string, error) {
			d := bridge.CurrentRun(w).Dispatcher
			d.Stop()
			d.EndSteps(time.Now().Add(time.Hour))
			_, err := tx.Exec(ctx, `insert into effects (what) values ('charge')`)
			return "<payment 7>", err
		})
		_, err := rebase.StepTx(ctx, job, "pack", func(context.Context, pgx.Tx) (int, error) { return 0, nil })
		return err
	}, nil)
	running := r.Start(w)
	r.Until(func() bool { return r.Count(`history -> 0 ->> 'outcome' = 'released'`) == 1 }, "the job is handed over")
	require.NoError(t, running.Stop())

	for _, name := range []string{"ann", "bob"} {
		require.NoError(t, rebase.Signal[string]("approved").Send(t.Context(), r.Q, id, name))
	}
	run(t, build(t, previous, "flows"), r.Pool, "end")
	require.Equal(t, []string{"charge", "pack", "ship <payment 7> ann bob"}, harness.List[string](r, `select what from effects order by n`))
	require.Equal(t, 1, r.Count(`id = $1 and status = 'succeeded' and attempts = 1`, id))
}
