package recorder_test

import (
	"bytes"
	"context"
	"strings"
	"sync"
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

// These tests check which worker holds a job, for how long, and what an attempt may write after
// it has lost the job.

// A handler that runs for longer than the lease keeps its job, although
// another worker would take it.
func TestASlowHandlerOnALiveWorkerKeepsItsJob(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	r := harness.NewRig(t)
	id := r.Enqueue("x", nil)
	begun := make(chan struct{})
	r.Handle("x", &harness.SteadyLease, func(ctx context.Context, _ *rebase.Job) error {
		close(begun)
		select {
		case <-time.After(harness.PastTheLease):
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	})
	harness.Await(t, begun)
	harness.NewRigOn(t, r.Pool).Handle("x", &harness.SteadyLease, harness.Succeed)
	j := r.Ends(id, rebase.StatusSucceeded)
	require.Equal(t, 1, j.Runs)
	require.GreaterOrEqual(t, j.FinishedAt.Sub(*j.StartedAt), harness.PastTheLease)
}

// An attempt that lost its claim writes nothing, whatever it returns; the same
// worker holds the new claim, with the same attempt number. Logged once.
func TestAStaleAttemptWritesNothing(t *testing.T) {
	t.Parallel()
	for name, result := range map[string]error{
		"success": nil, "failure": harness.ErrBoom, "permanent": rebase.Permanent(harness.ErrBoom), "snooze": rebase.Snooze(time.Hour), "cancelled": rebase.ErrCancelled,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 1})
			second, finish := make(chan int, 1), make(chan struct{})
			s := r.Handle("x", nil, func(_ context.Context, job *rebase.Job) error {
				if job.Runs == 1 {
					r.Lose(id)
					r.Q.Wake()
					require.Equal(t, 1, harness.Await(t, second), "the same number")
					return result
				}
				second <- job.Attempts
				<-finish
				return nil
			})
			r.Until(func() bool { return len(r.Log.Matching("WARN", "lease lost")) == 1 }, "the loss is logged")
			r.Until(func() bool { return r.Count("status = 'running' and runs = 2 and history is null") == 1 }, "the second run is untouched")
			close(finish)
			j := r.Ends(id, rebase.StatusSucceeded)
			require.NoError(t, s.Stop())
			require.Equal(t, 2, j.Runs)
			require.Empty(t, j.LastError)
			require.Len(t, r.Log.Matching("lease"), 1)
		})
	}
}

// A handler whose job was taken is notified at the next heartbeat.
func TestAHandlerThatLostItsJobIsToldAtTheNextHeartbeat(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", nil)
	cause := make(chan error, 1)
	w := r.Worker(nil)
	w.Register("x", func(ctx context.Context, job *rebase.Job) error {
		if job.Runs == 2 {
			return nil
		}
		r.Lose(id)
		<-ctx.Done()
		cause <- context.Cause(ctx)
		return nil
	}, &rebase.TaskOptions{Concurrency: 1})
	r.Start(w)
	r.RenewUntil(w, func() bool { return len(cause) > 0 }, "the handler's context ends")
	require.ErrorIs(t, harness.Await(t, cause), rebase.ErrLeaseLost)
	require.Equal(t, 2, r.Ends(id, rebase.StatusSucceeded).Runs)
}

// The heartbeats hang: the handler's context ends before the lease can have.
func TestWhenHeartbeatsHangTheHandlerIsToldBeforeTheLeaseEnds(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	far, proxy := r.Behind()
	id := r.Enqueue("x", nil)
	told, checked := make(chan error, 1), make(chan struct{})
	w := far.Worker(&harness.SteadyLease)
	w.Register("x", func(ctx context.Context, job *rebase.Job) error {
		if job.Runs > 1 {
			return nil
		}
		proxy.BlackHole(true)
		<-ctx.Done()
		told <- context.Cause(ctx)
		<-checked
		return context.Cause(ctx)
	}, nil)
	far.Start(w)
	require.ErrorIs(t, harness.Await(t, told), rebase.ErrLeaseLost)
	// The context ends at this deadline: see TestALeaseCountsFromTheRequestAndNotFromTheReply.
	d := bridge.CurrentRun(w).Dispatcher
	claim := dispatch.Claims(d)[0]
	d.Lock()
	deadline := claim.Deadline()
	d.Unlock()
	close(checked)
	require.Less(t, deadline, harness.Ask[time.Time](r, "select locked_until from rebase.claims"))
	proxy.BlackHole(false)
	proxy.Cut()
	// The attempt that the local deadline cancelled is given back.
	j := r.Ends(id, rebase.StatusSucceeded)
	require.Equal(t, 1, j.Attempts)
	require.Equal(t, 2, j.Runs)
}

// A black hole on all connections: every call has a deadline; the worker recovers.
func TestAWorkerRecoversFromABlackHole(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	r := harness.NewRig(t)
	far, proxy := r.Behind()
	first := r.Enqueue("x", nil)
	opts := harness.ShortLease
	opts.PollInterval = harness.NoPolls
	far.Handle("x", &opts, harness.Succeed)
	r.Ends(first, rebase.StatusSucceeded)
	proxy.BlackHole(true)
	second := r.Enqueue("x", nil)
	far.Q.Wake() // the claim goes into the hole
	r.Until(func() bool { return len(far.Log.Matching("WARN", "can't be reached")) > 0 }, "it has noticed")
	proxy.BlackHole(false) // data that was in the hole remains lost
	r.Ends(second, rebase.StatusSucceeded)
	require.LessOrEqual(t, len(far.Log.Matching("WARN", "can't be reached")), 2, "a line for each change, not for each try")
}

// The reply to a claim is lost after the server has committed it: the rows come
// back soon, and no attempt is used.
func TestAClaimWhoseReplyWasLostIsGivenBack(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	far, proxy := r.BehindWith(harness.ExecMode)
	var lost atomic.Bool
	proxy.DropReplies(func(b []byte) bool {
		return bytes.Contains(b, []byte("insert into rebase.claims")) && lost.CompareAndSwap(false, true)
	})
	ids := r.EnqueueMany("x", 5, nil)
	far.Handle("x", nil, harness.Succeed)
	r.Until(func() bool { return r.Count("status = 'succeeded'") == len(ids) }, "all have run, long before the lease of 5 min has ended")
	require.True(t, lost.Load())
	require.Equal(t, len(ids), r.Count("attempts = 1 and runs between 1 and 2"))
	require.Positive(t, r.Count("runs = 2"), "the lost claim had been committed")
}

// While it can't be given back, because the table refuses it or another session blocks it, the
// results of other jobs are recorded all the same.
func TestAClaimThatCannotBeGivenBackHoldsUpNoResult(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Refuse("status = 'pending'")
	far, proxy := r.BehindWith(harness.ExecMode)
	var lost atomic.Bool
	proxy.DropReplies(func(b []byte) bool {
		return bytes.Contains(b, []byte("insert into rebase.claims")) && lost.CompareAndSwap(false, true)
	})
	stuck := r.Enqueue("x", nil)
	far.Handle("x", nil, harness.Succeed)
	r.Until(func() bool {
		return len(far.Log.Matching("ERROR", "recording a result failed", "refused by a trigger")) == 1
	}, "it was tried in vain")
	for range 3 {
		r.Ends(r.Enqueue("x", nil), rebase.StatusSucceeded)
	}
	require.Equal(t, rebase.StatusRunning, r.Job(stuck).Status)
	require.Empty(t, far.Log.Matching("a statement of the worker failed"))
	r.Exec("drop trigger refuse on rebase.jobs")
	r.Ends(stuck, rebase.StatusSucceeded)
}

// Results are sent again after a lost reply: recorded once, one history entry,
// no talk of a lost lease.
func TestResultsWhoseReplyWasLostAreRecordedOnce(t *testing.T) {
	t.Parallel()
	for _, statement := range []string{"set status = 'succeeded'", "jsonb_build_object('attempt'"} {
		r := harness.NewRig(t)
		far, proxy := r.BehindWith(harness.ExecMode)
		var lost atomic.Bool
		proxy.DropReplies(func(b []byte) bool { return bytes.Contains(b, []byte(statement)) && lost.CompareAndSwap(false, true) })
		id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 1})
		s := far.Handle("x", nil, func(context.Context, *rebase.Job) error {
			if strings.Contains(statement, "jsonb") {
				return harness.ErrBoom
			}
			return nil
		})
		r.Until(func() bool { return r.Count("finished_at is not null") == 1 && lost.Load() }, "it is recorded")
		require.NoError(t, s.Stop())
		j := r.Job(id)
		require.Equal(t, 1, j.Runs)
		require.LessOrEqual(t, len(j.History), 1)
		require.Empty(t, far.Log.Matching("lease lost"))
	}
}

// The database is away when handlers finish: the results are kept and written when it is back.
func TestResultsAreKeptWhileTheDatabaseIsAway(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	far, proxy := r.Behind()
	ids := r.EnqueueMany("x", 5, &rebase.EnqueueOptions{MaxAttempts: 1})
	var begun sync.WaitGroup
	begun.Add(len(ids))
	away := make(chan struct{})
	far.Handle("x", nil, func(context.Context, *rebase.Job) error { begun.Done(); <-away; return nil })
	begun.Wait()
	harness.Kill(proxy)
	close(away)
	r.Until(func() bool { return len(far.Log.Matching("WARN", "can't be reached")) > 0 }, "it has noticed")
	require.Equal(t, len(ids), r.Count("status = 'running'"))
	proxy.Refuse(false)
	r.Until(func() bool { return r.Count("status = 'succeeded' and runs = 1 and attempts = 1") == len(ids) }, "all are recorded")
}

// Away for longer than the lease, four workers, max attempts 1, handlers that go on and
// handlers that obey: no job fails, and no job is run by two workers at the same time.
//
// These are the rare limits of guarantee 5:
//   - The wait of up to 41.5 s can span several processes that crash. Without lock files, however, a restart loop
//     recovers no jobs if each process shuts down cleanly during that wait. It also recovers none if all processes of
//     an hour together run for less than 41.5 s.
//   - A recovered job can wait for rows that its earlier run has locked, and uses an attempt if it then exceeds its
//     Timeout.
//
// Not promised: without lock files, a call of RunOnce recovers no jobs if its context ends during the wait of 41.5 s.
//
// Guarantee 5 also promises that jobs which come back keep their places in their lanes. From its second crash on, a job
// that had started waits for the default backoff instead.
func TestAnOutageLongerThanTheLeaseCostsNoAttempt(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	far, proxy := r.Behind()
	const n = 16
	ids := r.EnqueueMany("x", n, &rebase.EnqueueOptions{MaxAttempts: 1})
	var now [n + 1]atomic.Int32
	var twice atomic.Bool
	begun, back := make(chan struct{}, 10*n), make(chan struct{})
	for i := range 4 {
		other := harness.NewRigOn(t, far.Pool)
		o := harness.ShortLease
		o.VisibilityTimeout = 6 * time.Second // a machine that is busy connects slowly, and so renews late
		o.Concurrency = n / 4
		other.Handle("x", &o, func(ctx context.Context, job *rebase.Job) error {
			if now[job.ID].Add(1) > 1 {
				twice.Store(true)
			}
			defer now[job.ID].Add(-1)
			begun <- struct{}{}
			if i%2 == 0 { // obeys
				select {
				case <-ctx.Done():
					return context.Cause(ctx)
				case <-back:
					return nil
				}
			}
			<-back
			return nil
		})
	}
	for range ids {
		harness.Await(t, begun)
	}
	harness.Kill(proxy)
	r.Until(func() bool {
		return r.Count("status = 'running' and locked_until < clock_timestamp() - interval '1 second'") == n
	}, "all leases have run out")
	proxy.Refuse(false)
	r.Until(func() bool { return r.Count("locked_until < clock_timestamp()") == 0 }, "everything is held or given back")
	close(back)
	r.Until(func() bool { return r.Count("status = 'succeeded'") == n }, "all succeed")
	require.False(t, twice.Load())
	require.Equal(t, n, r.Count("attempts = 1 and last_error is null"))
}

// Results can't be written for longer than the lease: the jobs that wait to be
// recorded keep their leases, and nothing runs twice. The others go on.
func TestResultsThatCannotBeWrittenKeepTheirLeases(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Refuse("status = 'succeeded' and new.task = 'stuck'")
	r.EnqueueMany("stuck", 3, nil)
	w := r.Worker(&harness.SteadyLease)
	w.Register("stuck", harness.Succeed, nil)
	w.Register("free", harness.Succeed, nil)
	r.Start(w)
	harness.NewRigOn(t, r.Pool).Handle("stuck", &harness.SteadyLease, harness.Succeed)
	began := harness.Ask[time.Time](r, "select clock_timestamp()")
	free := r.EnqueueMany("free", 200, nil)
	r.Until(func() bool { return r.Count("task = 'free' and status = 'succeeded'") == len(free) }, "the rest are recorded")
	r.Until(func() bool {
		return r.Count("status = 'running' and locked_until > $1", began.Add(2*harness.SteadyLease.VisibilityTimeout)) == 3
	}, "they are renewed after the end of the first lease")
	r.Exec("drop trigger refuse on rebase.jobs")
	r.Until(func() bool { return r.Count("task = 'stuck' and status = 'succeeded' and runs = 1") == 3 }, "they are recorded")
}

// One row that a trigger of the user's refuses never blocks the rest of its batch,
// and is written when the table takes it.
func TestOneBadRowDoesNotBlockTheBatch(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ids := r.EnqueueMany("x", 300, nil)
	r.Refuse("status = 'failed' and new.id = 150")
	r.Handle("x", nil, func(_ context.Context, job *rebase.Job) error {
		if job.ID == ids[149] {
			return rebase.Permanent(harness.ErrBoom)
		}
		return nil
	})
	r.Until(func() bool { return r.Count("status = 'succeeded'") == 299 }, "the rest are recorded")
	r.Until(func() bool { return len(r.Log.Matching("ERROR", "recording a result failed", "job_id=150 ")) > 0 }, "it is logged")
	more := r.Enqueue("x", nil)
	r.Ends(more, rebase.StatusSucceeded)
	r.Exec("drop trigger refuse on rebase.jobs")
	r.Ends(ids[149], rebase.StatusFailed)
}
