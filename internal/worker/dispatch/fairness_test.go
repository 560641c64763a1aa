package dispatch_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// The order in which tasks and lanes are served. A job that cannot be claimed
// is in the way of no other.

// Ten thousand jobs of one task don't starve three of another.
func TestManyJobsOfOneTaskDoNotStarveAnother(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	for range 10 {
		r.EnqueueMany("a", 1000, nil)
	}
	ids := r.EnqueueMany("b", 3, nil)
	var done, before atomic.Int64
	w := r.Worker(nil)
	w.Register("a", func(context.Context, *rebase.Job) error { harness.Pause(time.Millisecond); done.Add(1); return nil }, nil) // no time at all would be claimed ahead by thousands on a busy machine
	w.Register("b", func(context.Context, *rebase.Job) error { before.Store(max(before.Load(), done.Load())); return nil }, nil)
	r.Start(w)
	for _, id := range ids {
		r.Ends(id, rebase.StatusSucceeded)
	}
	require.Less(t, before.Load(), int64(5000))
}

// Two tasks whose long jobs take every slot don't keep a third one out: each slot
// that falls free goes to the task whose turn it is.
func TestLongJobsOfTwoTasksDoNotKeepAThirdOut(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	one := make(chan struct{})
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 4, ShutdownTimeout: 300 * time.Millisecond})
	long := func(ctx context.Context, _ *rebase.Job) error {
		select {
		case <-one:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	w.Register("a", long, nil)
	w.Register("b", long, nil)
	w.Register("c", harness.Succeed, nil)
	r.EnqueueMany("a", 50, nil)
	r.EnqueueMany("b", 50, nil)
	r.Start(w)
	r.Until(func() bool { return r.Count("status = 'running'") == 4 }, "all slots are taken")
	// The test ends the jobs quickly. If the worker learned that, it would claim dozens of them ahead.
	d := bridge.CurrentRun(w).Dispatcher
	d.Lock()
	dispatch.SetMean(d.Task("a"), time.Hour)
	dispatch.SetMean(d.Task("b"), time.Hour)
	d.Unlock()
	ids := r.EnqueueMany("c", 2, nil)
	// One slot at a time. Without turns, the third task would wait for a hundred jobs.
	for range 24 {
		select {
		case one <- struct{}{}:
		case <-time.After(harness.Patience):
			require.Fail(t, "no long job runs")
		}
	}
	for _, id := range ids {
		r.Ends(id, rebase.StatusSucceeded)
	}
}

// With one slot, and with tasks in lanes alongside it, an idle worker sleeps: it does not query
// the server again and again; and it still serves every task.
func TestAWorkerWithOneSlotSleepsWhenIdle(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 1})
	tasks := []string{"a", "b", "c", "plain"}
	for _, task := range tasks {
		w.Register(task, harness.Succeed, nil)
	}
	for _, task := range tasks[:3] { // lanes that have work, but not yet
		r.Enqueue(task, &rebase.EnqueueOptions{Lane: "l1", Delay: time.Hour})
		r.Enqueue(task, &rebase.EnqueueOptions{Lane: "l2", Delay: time.Hour})
	}
	r.Start(w)
	sleeps := func() bool { return r.Locks() > 0 }
	r.Until(sleeps, "it sleeps")
	for _, task := range append(tasks, tasks...) {
		id := r.Enqueue(task, &rebase.EnqueueOptions{Lane: map[bool]string{false: "l1"}[task == "plain"]})
		r.Ends(id, rebase.StatusSucceeded)
		r.Until(sleeps, "it sleeps again")
	}
}

// One row is locked by another session's transaction: the other jobs run, and this one runs
// when its row is free.
func TestALockedRowIsPassedBy(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ids := r.EnqueueMany("x", 50, nil)
	release := r.Hold(ids[0])
	r.Handle("x", nil, harness.Succeed)
	r.Until(func() bool { return r.Count("status = 'succeeded'") == 49 }, "the rest have run")
	release()
	r.Ends(ids[0], rebase.StatusSucceeded)
}

// A row that is locked while its result is to be written is written when it is free.
func TestAResultWaitsForALockedRowAndStopsNoOther(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ids := r.EnqueueMany("x", 5, nil)
	var release func()
	locked := make(chan struct{})
	r.Handle("x", nil, func(_ context.Context, job *rebase.Job) error {
		if job.ID == ids[0] {
			release = r.Hold(job.ID)
			close(locked)
		}
		return nil
	})
	harness.Await(t, locked)
	r.Until(func() bool { return r.Count("status = 'succeeded'") == 4 }, "the others are recorded")
	require.Equal(t, rebase.StatusRunning, r.Job(ids[0]).Status)
	release()
	r.Ends(ids[0], rebase.StatusSucceeded)
	require.Empty(t, r.Log.Matching("lease lost"))
}

// Values that can't be read are refused by the table, or put aside and logged: the
// batch goes on.
func TestUnreadableRowsAreRefusedOrPutAside(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ids := r.EnqueueMany("x", 20, nil)
	for _, v := range []string{"infinity", "-infinity"} {
		_, err := r.Pool.Exec(t.Context(), "update rebase.jobs set run_at = $1::text::timestamptz", v)
		require.ErrorContains(t, err, "jobs_run_at")
	}
	aside := 0
	for i, set := range []string{
		`meta = '[1]'`, `meta = '{"a": 1}'`, `history = '{"a": 1}'`, `history = '7'`, `history = '[7]'`, `created_at = 'infinity'`,
		`slot = now(), slot_zone = 'No/Where'`,
	} {
		if _, err := r.Pool.Exec(t.Context(), "update rebase.jobs set "+set+" where id = $1", ids[2*i]); err == nil {
			aside++
		}
	}
	r.Handle("x", nil, harness.Succeed)
	r.Until(func() bool { return r.Count("status = 'succeeded'") == 20-aside }, "the rest have run")
	r.Until(func() bool {
		return r.Count("status = 'pending' and attempts = 0 and run_at > now() + interval '30 seconds'") == aside
	}, "they are put aside")
	r.Logged(aside, "ERROR", "a row can't be read and is put aside")
	r.Logged(1, "No/Where", "time/tzdata")
}
