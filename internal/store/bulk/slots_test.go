package bulk_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A bulk cancellation frees the slots of its running jobs only when no other selected job is left.

func TestCancellingStartsNoSelectedJobInTheFreedSlots(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, selection := range []string{"family", "task"} {
		t.Run(selection, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			filter := rebase.Filter{Task: "chunk"}
			if selection == "family" {
				children := slices.Repeat([]rebase.Item{{Task: "chunk"}}, 2000)
				filter = rebase.Filter{Family: r.Enqueue("document", &rebase.EnqueueOptions{Children: children})}
			} else {
				r.EnqueueMany("chunk", 2000, nil)
			}
			var calls, cut atomic.Int64
			for range 3 {
				r.Handle("chunk", &rebase.WorkerOptions{Concurrency: 20}, func(ctx context.Context, job *rebase.Job) error {
					calls.Add(1)
					defer cut.Add(1)
					return harness.UntilDone(ctx, job)
				})
			}
			r.Until(func() bool { return calls.Load() == 60 }, "all slots are busy")

			_, err := r.Q.CancelAll(t.Context(), filter, "")
			require.NoError(t, err)
			require.Zero(t, r.Count(`finished_at is null`))
			r.Until(func() bool { return cut.Load() >= 60 }, "the handlers have ended")
			require.Equal(t, 60, r.Count(`runs > 0`))
		})
	}
}

func TestALimitSelectsTheSameJobsWhetherTheyRunOrNot(t *testing.T) {
	t.Parallel()
	for _, selection := range []string{"children", "plain jobs"} {
		t.Run(selection, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			if selection == "children" {
				r.Enqueue("document", &rebase.EnqueueOptions{Children: slices.Repeat([]rebase.Item{{Task: "chunk"}}, 700)})
			} else {
				r.EnqueueMany("chunk", 700, nil)
			}
			ids := harness.List[int64](r, `select id from rebase.jobs where task = 'chunk' order by id`)
			r.Claimed(ids[0])
			r.Claimed(ids[650])

			n, err := r.Q.CancelAll(t.Context(), rebase.Filter{Task: "chunk", Limit: 600}, "")
			require.NoError(t, err)
			require.Equal(t, 600, n)
			require.Equal(t, ids[:600], harness.List[int64](r, `select id from rebase.jobs where status = 'cancelled' order by id`))
			require.Equal(t, ids[0], harness.Ask[int64](r, `select id from rebase.jobs where status = 'cancelled' order by finished_at desc limit 1`))
		})
	}
}
