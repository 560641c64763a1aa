package patterns_test

// The recipes of "Finish begun jobs first" in docs/guides/limits-and-priorities.md. Each test also runs without its
// recipe.

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// mostOpen enqueues 400 jobs of the task, and returns the most workflows that had begun and not ended. Each waits for five children.
func mostOpen(t *testing.T, task rebase.Task[int]) int {
	r := harness.NewRig(t)
	var mu sync.Mutex
	open, most := 0, 0
	count := func(change int) {
		mu.Lock()
		defer mu.Unlock()
		open += change
		most = max(most, open)
	}
	worker := rebase.NewWorker(r.Q, nil)
	admit(r.Pool, r.Q, worker)
	worker.Register("pack", harness.Succeed, nil)
	Fulfil.Handle(worker, func(ctx context.Context, job *rebase.Job, _ int) error {
		_, err := rebase.Step(ctx, job, "charge", func(context.Context) (any, error) {
			count(+1)
			harness.Pause(20 * time.Millisecond) // the work
			return nil, nil
		})
		if err != nil {
			return err
		}
		_, err = rebase.StepTx(ctx, job, "pack", func(ctx context.Context, tx pgx.Tx) (any, error) {
			for range 5 {
				if _, err := r.Q.EnqueueTx(ctx, tx, "pack", nil, &rebase.EnqueueOptions{Parent: job.ID}); err != nil {
					return nil, err
				}
			}
			return nil, nil
		})
		if err != nil {
			return err
		}
		if err := job.AwaitChildren(ctx); err != nil {
			return err
		}
		count(-1)
		return nil
	}, nil)
	r.EnqueueMany(string(task), 400, nil)
	running := r.Start(worker)
	for n := 50; n <= 400; n += 50 {
		r.Until(func() bool { return r.Count(`task = 'fulfil' and runs > 0`) >= n }, "%d workflows have begun", n)
	}
	r.Until(func() bool { return r.Count(`task = 'fulfil' and status = 'succeeded'`) == 400 }, "all workflows have succeeded")
	require.NoError(t, running.Stop())
	return most
}

func TestATaskThatAdmitsWorkflowsKeepsFewOfThemOpen(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	with, without := mostOpen(t, Admit), mostOpen(t, Fulfil)
	t.Logf("open workflows: %d with the recipe, %d without it", with, without)
	require.LessOrEqual(t, with, 30)
	require.Greater(t, without, 300)
}

func TestASequenceWithItsOwnLanePassesTheBacklog(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	ctx, queue := t.Context(), r.Q
	r.EnqueueMany(string(Fulfil), 400, nil)
	for range 6 {
		_, err := Fulfil.Enqueue(ctx, queue, 7, &rebase.EnqueueOptions{Sequence: "account-42", Lane: "account-42"})
		require.NoError(t, err)
		_, err = Fulfil.Enqueue(ctx, queue, 8, &rebase.EnqueueOptions{Sequence: "without a lane"})
		require.NoError(t, err)
	}
	var mu sync.Mutex
	started, places := 0, map[int][]int{}
	worker := rebase.NewWorker(queue, nil)
	Fulfil.Handle(worker, func(_ context.Context, _ *rebase.Job, order int) error {
		mu.Lock()
		started++
		places[order] = append(places[order], started)
		mu.Unlock()
		harness.Pause(100 * time.Millisecond) // the work
		return nil
	}, nil)
	harness.Drain(t, r.Pool, worker)
	t.Logf("places: %v with a lane, %v without one", places[7], places[8])
	require.Less(t, places[7][5], 300)
	require.Greater(t, places[8][0], 350)
}
