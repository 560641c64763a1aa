package listener_test

// The gate: a NOTIFY in every enqueue would serialise the commits of the whole cluster, so
// enqueues pay for one only while a worker that may serve the task sleeps. The tests read who
// holds which advisory locks, and listen to what is really notified.

import (
	"context"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// The locks, one for each bucket of its tasks, are held while the worker is asleep and
// gone when it has stopped.
func TestASleeperHoldsTheLocksOfItsTasksAlone(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	s := r.Sleeper(nil, "a", "b", "c")
	want := harness.Ask[int](r, `select count(distinct hashtext(t) & 15)::int from unnest('{a,b,c}'::text[]) t`)
	require.Equal(t, want, r.Locks())
	require.NoError(t, s.Stop())
	r.Until(func() bool { return r.Locks() == 0 }, "the locks are gone")
}

// A worker whose slots are all busy can't take a job anyway, so no enqueue needs to notify it.
// It holds the locks again when it sleeps again.
func TestABusyWorkerHoldsNoLocks(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 2})
	begun, finish := make(chan int64, 10), make(chan struct{})
	w.Register("a", func(_ context.Context, job *rebase.Job) error {
		begun <- job.ID
		<-finish
		return nil
	}, nil)
	r.Start(w)
	t.Cleanup(func() { close(finish) })
	r.WaitForSleep(w)
	require.Positive(t, r.Locks())

	r.EnqueueMany("a", 2, nil)
	harness.Await(t, begun)
	harness.Await(t, begun)
	r.Until(func() bool { return r.Locks() == 0 }, "the locks are given up")
	ear := r.Ear()
	third := harness.One(t)(r.Elsewhere(rebase.Gated).Enqueue(t.Context(), "a", nil, nil))
	require.Empty(t, ear.Heard())

	finish <- struct{}{}
	require.Equal(t, third, harness.Await(t, begun), "a freed slot finds it without a NOTIFY")
	finish <- struct{}{}
	finish <- struct{}{}
	r.WaitForSleep(w)
	require.Positive(t, r.Locks())
}

// Under a flood of jobs the worker releases its locks and polls by itself, so that enqueues
// become fast again. No job is forgotten meanwhile, and afterwards the worker sleeps again.
func TestUnderAFloodNotEveryEnqueueNotifies(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	s := r.Sleeper(nil, "a")
	ear := r.Ear()
	q := r.Elsewhere(rebase.Gated)
	const many, each = 8, 100
	var all sync.WaitGroup
	for range many {
		all.Go(func() {
			for range each {
				if _, err := q.Enqueue(t.Context(), "a", nil, nil); err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
	seen := map[int64]bool{}
	for range many * each {
		seen[harness.Await(t, s.Began)] = true
	}
	require.Len(t, seen, many*each)
	n := len(ear.Heard())
	require.Less(t, n, many*each, "the locks were never given up")
	t.Logf("%d of %d enqueues notified", n, many*each)
	s.Sleeps()
	require.Equal(t, 1, r.Locks())
}

// A sleeper of another task costs an enqueuer nothing.
func TestASleeperOfAnotherTaskCostsNothing(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	other := harness.Ask[string](r, `select 'b' || n from generate_series(1, 1000) n where hashtext('b' || n) & 15 <> hashtext('a') & 15 limit 1`)
	s := r.Sleeper(nil, other)
	ear := r.Ear()
	for range 5 {
		harness.One(t)(r.Elsewhere(rebase.Gated).Enqueue(t.Context(), "a", nil, nil))
	}
	require.Empty(t, ear.Heard())
	id := harness.One(t)(r.Elsewhere(rebase.Gated).Enqueue(t.Context(), other, nil, nil))
	require.Equal(t, []string{other}, ear.Heard())
	s.Starts(id)
}

// A task that shares the bucket may cost a NOTIFY, but wakes no worker that doesn't serve it.
func TestANeighbourInTheBucketIsNotWoken(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	neighbour := harness.Ask[string](r, `select 'b' || n from generate_series(1, 1000) n where hashtext('b' || n) & 15 = hashtext('a') & 15 limit 1`)
	s := r.Sleeper(nil, "a")
	before := s.UntilLook()
	harness.One(t)(r.Elsewhere(rebase.Gated).Enqueue(t.Context(), neighbour, nil, nil))
	id := harness.One(t)(r.Elsewhere(rebase.Gated).Enqueue(t.Context(), "a", nil, nil))
	s.Starts(id)
	require.Positive(t, before)
}

// A frozen process can't make all enqueues pay indefinitely: the server ends its session after
// 90 s without a message. Its connection is stalled, not closed. The test shortens that setting on its way to the server.
func TestAFrozenSleeperLosesItsLocks(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	r := harness.NewRig(t)
	far, proxy := r.Behind()
	r.Sleeper(&rebase.WorkerOptions{Listen: rewriting(far, "idle_session_timeout = 90000;", "idle_session_timeout = 3000;")}, "a")
	r.Until(func() bool { return r.Locks() == 1 }, "the worker holds its lock")
	proxy.Stall(true)
	defer proxy.Stall(false)
	r.Until(func() bool { return r.Locks() == 0 }, "the server has ended the session")
}

// Many workers in one database: each wake-up is one job, and one of them starts it.
func TestManySleepersShareOneJob(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	began := make(chan int64, 100)
	var all []*rebase.Worker
	for range 4 {
		w := r.Worker(&rebase.WorkerOptions{PollInterval: harness.NoPolls})
		w.Register("a", func(_ context.Context, job *rebase.Job) error {
			began <- job.ID
			return nil
		}, nil)
		r.Start(w)
		all = append(all, w)
	}
	for _, w := range all {
		r.WaitForSleep(w)
		stepper.Of(w).RenewNow() // it counts its peers
	}
	for range 20 {
		id := harness.One(t)(r.Elsewhere(rebase.Gated).Enqueue(t.Context(), "a", nil, nil))
		require.Equal(t, id, harness.AwaitWithoutHeartbeats(r, began))
	}
}
