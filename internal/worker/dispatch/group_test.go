package dispatch_test

// The tasks of a ConcurrencyGroup share one Concurrency in a worker.

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func media(slots int) *rebase.TaskOptions {
	return &rebase.TaskOptions{ConcurrencyGroup: "media", Concurrency: slots}
}

func TestAFullGroupLeavesItsJobsToOtherWorkersAndTheOtherSlotsToOtherTasks(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	release := make(chan struct{})
	defer close(release)
	for _, task := range []string{"resize", "transcode"} {
		r.EnqueueMany(task, 5, nil)
	}
	for workers := 1; workers <= 2; workers++ {
		w := r.Worker(&rebase.WorkerOptions{Concurrency: 20})
		w.Register("mail", harness.Succeed, nil)
		for _, task := range []string{"resize", "transcode"} {
			w.Register(task, func(context.Context, *rebase.Job) error { <-release; return nil }, media(2))
		}
		r.Start(w)
		r.Until(func() bool { return r.Count(`status = 'running'`) >= 2*workers }, "the group is full")
		r.Ends(r.Enqueue("mail", nil), rebase.StatusSucceeded)
		require.Equal(t, 2*workers, r.Count(`task <> 'mail' and runs > 0`))
	}
}

func TestTheTasksOfAGroupTakeTurnsAfterItsHigherPriorities(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	const each = 40
	order := make(chan string, 3*each)
	w := r.Worker(nil)
	for task, priority := range map[string]int{"a": 0, "b": 0, "urgent": 1} {
		r.EnqueueMany(task, each, nil)
		opts := media(1)
		opts.Priority = priority
		w.Register(task, func(context.Context, *rebase.Job) error { order <- task; return nil }, opts)
	}
	r.Start(w)
	for range each {
		require.Equal(t, "urgent", harness.Await(t, order))
	}
	for range each {
		require.ElementsMatch(t, []string{"a", "b"}, []string{harness.Await(t, order), harness.Await(t, order)})
	}
}

func TestAnInvalidGroupPanics(t *testing.T) {
	t.Parallel()
	w := harness.NewRig(t).Worker(nil)
	w.Register("a", harness.Succeed, media(2))
	for want, opts := range map[string]*rebase.TaskOptions{
		`option Concurrency is 3, but task "a" of ConcurrencyGroup "media" has 2`: media(3),
		`option ConcurrencyGroup "media" needs a Concurrency`:                     media(0),
	} {
		require.PanicsWithValue(t, `rebase: Register: task "b": `+want, func() { w.Register("b", harness.Succeed, opts) })
	}
	require.Panics(t, func() {
		w.Register("b", harness.Succeed, &rebase.TaskOptions{ConcurrencyGroup: "\x00", Concurrency: 1})
	})
}

func TestAWorkerWarnsOnceOfAGroupThatExceedsItsSlots(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(nil)
	w.Register("a", harness.Succeed, media(20))
	w.Register("b", harness.Succeed, media(20))
	_, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.Len(t, r.Log.Matching("a group has more slots than its worker", "media"), 1)
}

func TestAWorkerWarnsWhenAllSlotsOfAGroupAreInWait(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	awaited, id := r.Enqueue("b", nil), r.Enqueue("a", nil)
	w := r.Worker(nil)
	w.Register("a", func(ctx context.Context, _ *rebase.Job) error {
		_, err := r.Q.Wait(ctx, awaited)
		return err
	}, media(1))
	r.Start(w)
	r.Logged(1, "all slots are in Wait")
	r.Ended(awaited, rebase.StatusSucceeded)
	r.Ends(id, rebase.StatusSucceeded)
}
