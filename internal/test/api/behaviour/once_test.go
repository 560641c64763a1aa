package behaviour_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// RunOnce takes back an expired job only if its holder does not renew it in the time that a
// renewal needs. The holder may be alive after an outage that has just ended.

// After an outage all leases have run out, and their holders live: nothing is taken back, no
// attempt used, and the result that the handler returns counts, even in its last attempt.
func TestRunOnceAfterAnOutageTakesNothingFromTheLiving(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	far, proxy := r.Behind()
	id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 1})
	begun, end := make(chan struct{}), make(chan struct{})
	begin := sync.OnceFunc(func() { close(begun) }) // the job runs again, because the outage ends the handler's context
	far.Handle("x", &harness.SteadyLease, func(context.Context, *rebase.Job) error { begin(); <-end; return nil })
	harness.Await(t, begun)
	harness.Kill(proxy)
	r.Until(func() bool { return r.Count("locked_until < clock_timestamp()") == 1 }, "the lease has run out")
	proxy.Refuse(false)
	n, err := r.Worker(&harness.SteadyLease).RunOnce(t.Context())
	require.NoError(t, err)
	require.Zero(t, n)
	require.Equal(t, rebase.StatusRunning, r.Job(id).Status, r.Job(id).LastError)
	close(end)
	require.Equal(t, 1, r.Ends(id, rebase.StatusSucceeded).Attempts)
}

// The jobs of the dead come back, also to a RunOnce without any handler; those that had not
// begun run in it.
func TestRunOnceTakesBackWhatIsNotRenewed(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	r := harness.NewRig(t)
	id := r.Enqueue("x", nil)
	r.Crash("x", &harness.ShortLease, harness.Always)
	_, err := r.Worker(nil).RunOnce(t.Context())
	require.NoError(t, err)
	j := r.Job(id)
	require.Equal(t, rebase.StatusPending, j.Status)
	require.Contains(t, j.LastError, "stopped renewing its lease")

	ahead := r.Enqueue("y", nil)
	r.Crash("y", &harness.ShortLease, harness.Always)
	r.Exec("update rebase.jobs set started_at = null where id = $1", ahead)
	require.Equal(t, 1, r.Once("y", nil, harness.Succeed))
	require.Equal(t, 1, r.Job(ahead).Attempts)
}

// It works while it waits, and the end of its context ends the wait: then nothing is taken back.
func TestRunOnceWorksWhileItWaitsAndItsContextEndsTheWait(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	held := r.Enqueue("x", nil)
	r.Crash("x", nil, harness.Always) // a lease of 5 min: it waits for 41.5 s
	due := r.Enqueue("y", nil)
	w := r.Worker(nil)
	w.Register("y", harness.Succeed, nil)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan int)
	go func() {
		n, _ := w.RunOnce(ctx)
		done <- n
	}()
	r.Waits()
	r.Ends(due, rebase.StatusSucceeded)
	require.Equal(t, rebase.StatusRunning, r.Job(held).Status)
	cancel()
	require.Equal(t, 1, harness.Await(t, done))
	require.Equal(t, rebase.StatusRunning, r.Job(held).Status, "at the end of its wait, RunOnce would have taken the job back")
}

// When the database goes away in the wait, the time doesn't count: RunOnce ends with the error.
func TestRunOnceTakesNothingBackWhenTheDatabaseGoesAwayInItsWait(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	held := r.Enqueue("x", nil)
	r.Crash("x", nil, harness.Always)
	far, proxy := r.Behind()
	w := far.Worker(&rebase.WorkerOptions{VisibilityTimeout: harness.SteadyLease.VisibilityTimeout, ShutdownTimeout: 300 * time.Millisecond})
	done := make(chan error)
	go func() {
		_, err := w.RunOnce(t.Context())
		done <- err
	}()
	far.Waits()
	far.Until(func() bool { return len(far.Log.Matching("INFO", "worker started")) == 1 }, "it works")
	harness.Kill(proxy)
	require.ErrorContains(t, harness.Await(t, done), "RunOnce")
	require.Equal(t, rebase.StatusRunning, r.Job(held).Status)
}
