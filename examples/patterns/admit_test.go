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

// begunAndEnqueued lets 10 workflows continue after a wait, while 20 later jobs of the task are due. It returns the
// numbers of workflows that had begun and that existed when the last of the 10 ended.
func begunAndEnqueued(t *testing.T, task rebase.Task[int]) (begun, enqueued int) {
	const early, later = 1, 2
	r := harness.NewRig(t)
	enqueue := func(n, order int) {
		for range n {
			_, err := task.Enqueue(t.Context(), r.Q, order, nil)
			require.NoError(t, err)
		}
	}
	charged := 0
	worker := rebase.NewWorker(r.Q, &rebase.WorkerOptions{Concurrency: 1}) // so the order of the runs is that of the claims
	admit(r.Pool, r.Q, worker)
	Fulfil.Handle(worker, func(ctx context.Context, job *rebase.Job, order int) error {
		_, err := rebase.StepTx(ctx, job, "charge", func(ctx context.Context, tx pgx.Tx) (any, error) {
			charged++
			return r.Q.EnqueueTx(ctx, tx, "pack", nil, &rebase.EnqueueOptions{Parent: job.ID})
		})
		if err != nil {
			return err
		}
		if err := job.AwaitChildren(ctx); err != nil {
			return err
		}
		if order == early {
			begun, enqueued = charged, r.Count(`task = 'fulfil'`)
		}
		return nil
	}, nil)
	runUntil := func(n int, where string) {
		r.Until(func() bool {
			_, err := worker.RunOnce(t.Context())
			require.NoError(t, err)
			return r.Count(where) == n
		}, "%d jobs have %s", n, where)
	}

	enqueue(10, early)
	runUntil(10, `task = 'pack'`)
	enqueue(20, later)
	r.Until(func() bool {
		r.Once("pack", nil, harness.Succeed)
		return r.Count(`task = 'fulfil' and runs > 0 and run_at <= now()`) == 10
	}, "the early workflows are due again")
	runUntil(10, `task = 'fulfil' and status = 'succeeded'`)
	return begun, enqueued
}

func TestATaskThatAdmitsWorkflowsWaitsForThoseThatHaveBegun(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	begun, enqueued := begunAndEnqueued(t, Admit)
	require.Equal(t, []int{10, 10}, []int{begun, enqueued})
	begun, _ = begunAndEnqueued(t, Fulfil)
	require.Equal(t, 30, begun, "without the recipe, the whole backlog begins first")
}

func TestASequenceWithItsOwnLanePassesTheBacklog(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	ctx, queue := t.Context(), r.Q
	r.Exec(`select rebase.enqueue($1, '0') from generate_series(1, 400)`, string(Fulfil))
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
