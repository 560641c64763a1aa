package behaviour_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The end of a Run. Nothing more is claimed, jobs that were not begun go back immediately, handlers
// get their time, and jobs that remain are named. And Run itself, called at odd moments.

// Claimed ahead and not begun → pending again immediately, no attempt used.
func TestShutdownGivesBackWhatWasNotBegun(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.EnqueueMany("x", 4000, nil)
	blocked := make(chan struct{})
	var once sync.Once
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 2})
	n := 0
	w.Register("x", func(ctx context.Context, _ *rebase.Job) error {
		if n++; n > 500 { // fast at first, so that much is claimed ahead
			once.Do(func() { close(blocked) })
			<-ctx.Done()
			return context.Cause(ctx)
		}
		return nil
	}, &rebase.TaskOptions{Concurrency: 1})
	s := r.Start(w)
	harness.Await(t, blocked)
	s.Cancel()
	r.Until(func() bool { return r.Count("status = 'running'") == 1 }, "only the begun one is running")
	require.Zero(t, r.Count("status = 'pending' and attempts > 0"))
	require.Positive(t, r.Count("status = 'pending' and runs > 0"), "some had been claimed ahead")
	require.NoError(t, s.Stop())
	require.Zero(t, r.Count("status = 'running'"))
	require.Zero(t, r.Count("status = 'pending' and attempts > 0"))
	require.Zero(t, harness.Ask[int](r, "select count(*)::int from rebase.claims"))
}

// Handlers have two thirds of the time; then ErrShutdown. In the last third, both nil and an error
// put the job back without using an attempt.
func TestShutdownEndsHandlersAfterTwoThirds(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(&rebase.WorkerOptions{ShutdownTimeout: 9 * time.Second})
	begun := make(chan struct{}, 3)
	var ended time.Time
	w.Register("quiet", func(ctx context.Context, _ *rebase.Job) error {
		begun <- struct{}{}
		<-ctx.Done()
		ended = time.Now()
		return nil
	}, nil)
	w.Register("bad", func(ctx context.Context, _ *rebase.Job) error {
		begun <- struct{}{}
		<-ctx.Done()
		return errors.Join(harness.ErrBoom, context.Cause(ctx))
	}, nil)
	w.Register("slow", func(ctx context.Context, _ *rebase.Job) error {
		begun <- struct{}{}
		select { // ends by itself, in time
		case <-time.After(500 * time.Millisecond):
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}, nil)
	quiet, bad, slow := r.Enqueue("quiet", nil), r.Enqueue("bad", &rebase.EnqueueOptions{MaxAttempts: 1}), r.Enqueue("slow", nil)
	s := r.Start(w)
	for range 3 {
		harness.Await(t, begun)
	}
	asked := time.Now()
	require.NoError(t, s.Stop(), "a clean drain")
	require.GreaterOrEqual(t, ended.Sub(asked), 6*time.Second)
	require.Equal(t, rebase.StatusSucceeded, r.Job(slow).Status)
	for _, j := range []*rebase.Job{r.Job(quiet), r.Job(bad)} {
		require.Equal(t, rebase.StatusPending, j.Status)
		require.Zero(t, j.Attempts)
		require.Equal(t, 1, j.Runs)
		require.Equal(t, "released", j.History[0].Outcome)
	}
	require.Len(t, r.Log.Matching("WARN", "the shutdown interrupts handlers"), 2)
	require.Len(t, r.Log.Matching("the shutdown interrupts handlers", "task=bad", "job_ids="+harness.Itoa(bad)), 1)
	require.Empty(t, r.Log.Matching("outlasted the shutdown"))
}

func TestAShutdownThatInterruptsNothingLogsNoWarning(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	begun, finish := make(chan struct{}), make(chan struct{})
	r.Enqueue("mail", nil)
	s := r.Handle("mail", &rebase.WorkerOptions{ShutdownTimeout: time.Hour}, func(context.Context, *rebase.Job) error {
		close(begun)
		<-finish
		return nil
	})
	harness.Await(t, begun)
	s.Cancel()
	close(finish)
	require.NoError(t, s.Stop())
	require.Empty(t, r.Log.Matching("WARN"))
}

// A handler that ignores its context → Run returns in time and names it; its job
// keeps its claim.
func TestShutdownNamesTheHandlersThatDoNotReturn(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	begun, release := make(chan struct{}), make(chan struct{})
	t.Cleanup(func() { close(release) })
	id := r.Enqueue("deaf", nil)
	s := r.Handle("deaf", &rebase.WorkerOptions{ShutdownTimeout: 300 * time.Millisecond}, func(context.Context, *rebase.Job) error {
		close(begun)
		<-release
		return nil
	})
	harness.Await(t, begun)
	left, ok := errors.AsType[*rebase.ShutdownError](s.Stop()) // the handler returns only after the test
	require.True(t, ok)
	require.Equal(t, []int64{id}, left.Running)
	require.Empty(t, left.Unrecorded)
	require.ErrorContains(t, left, "still running: jobs 1")
	require.Equal(t, rebase.StatusRunning, r.Job(id).Status)
	r.Logged(1, "WARN", "outlasted the shutdown", "task=deaf", "job_ids=1")
}

// Results that can't be written before the time is up are named separately; a row that refuses
// is tried now and then, not in a loop without a pause.
func TestShutdownNamesTheResultsThatItCouldNotWrite(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Refuse("status = 'succeeded'")
	id := r.Enqueue("x", nil)
	ran := make(chan struct{})
	s := r.Handle("x", &rebase.WorkerOptions{ShutdownTimeout: 1500 * time.Millisecond}, func(context.Context, *rebase.Job) error { close(ran); return nil })
	harness.Await(t, ran)
	left, ok := errors.AsType[*rebase.ShutdownError](s.Stop())
	require.True(t, ok)
	require.Equal(t, []int64{id}, left.Unrecorded)
	require.Empty(t, left.Running)
	require.LessOrEqual(t, len(r.Log.Matching("ERROR", "recording a result failed")), 4)
}

// RunOnce reports a result that can't be written, instead of waiting indefinitely.
func TestRunOnceReturnsTheErrorOfAResultThatIsRefused(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Refuse("status = 'succeeded'")
	r.Enqueue("x", nil)
	w := r.Worker(&rebase.WorkerOptions{ShutdownTimeout: 300 * time.Millisecond})
	w.Register("x", harness.Succeed, nil)
	n, err := w.RunOnce(t.Context())
	require.ErrorContains(t, err, "refused by a trigger")
	require.Equal(t, 1, n)
}

// RunOnce returns an error when the database goes away, Run waits.
func TestRunOnceReturnsTheErrorWhenTheDatabaseGoesAway(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	far, proxy := r.Behind()
	r.Enqueue("x", nil)
	w := far.Worker(&rebase.WorkerOptions{ShutdownTimeout: 300 * time.Millisecond})
	w.Register("x", func(context.Context, *rebase.Job) error { harness.Kill(proxy); return nil }, nil)
	_, err := w.RunOnce(t.Context())
	require.ErrorContains(t, err, "RunOnce")
	_, err = w.RunOnce(t.Context())
	require.Error(t, err, "away at the start")
}

// A second Run at the same time is refused; again after the end is fine.
func TestRunTwiceAtOnceIsRefusedAndAgainIsFine(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", nil)
	w := r.Worker(nil)
	w.Register("x", harness.Succeed, nil)
	s := r.Start(w)
	r.Ends(id, rebase.StatusSucceeded)
	require.ErrorContains(t, w.Run(t.Context()), "already running")
	_, err := w.RunOnce(t.Context())
	require.ErrorContains(t, err, "already running")
	require.NoError(t, s.Stop())
	id = r.Enqueue("x", nil)
	s = r.Start(w)
	r.Ends(id, rebase.StatusSucceeded)
	require.NoError(t, s.Stop())
	n, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.Zero(t, n)
}

// Cancelled before it began: nil, and nothing was claimed.
func TestRunCancelledBeforeItBegan(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", nil)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	w := r.Worker(nil)
	w.Register("x", harness.Succeed, nil)
	require.NoError(t, w.Run(ctx))
	_, err := w.RunOnce(ctx)
	require.NoError(t, err)
	require.Zero(t, r.Job(id).Runs)
}

// Cancelled while it connects, to a server that never answers, and while it
// reconnects: no hang.
func TestRunCancelledWhileConnectingOrReconnecting(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	far, proxy := r.Behind()
	proxy.BlackHole(true)
	s := far.Handle("x", nil, harness.Succeed)
	r.Until(func() bool { return proxy.Accepted() > 0 }, "it tries to connect")
	require.NoError(t, s.Stop())

	proxy.BlackHole(false)
	proxy.Cut()
	w := far.Worker(&rebase.WorkerOptions{ShutdownTimeout: time.Second, VisibilityTimeout: harness.SteadyLease.VisibilityTimeout})
	w.Register("x", harness.Succeed, nil)
	s = far.Start(w)
	id := r.Enqueue("x", nil)
	r.Ends(id, rebase.StatusSucceeded)
	r.Until(func() bool { return harness.Ask[int](r, `select count(*)::int from rebase.claims`) == 0 }, "the worker knows")
	harness.Kill(proxy)
	r.RenewUntil(w, func() bool { return len(far.Log.Matching("WARN", "can't be reached")) > 0 }, "it has noticed")
	require.NoError(t, s.Stop())
}

// A wrong schema is reported immediately, by Run and by RunOnce.
func TestRunReturnsASchemaErrorAtOnce(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec("drop schema rebase cascade")
	_, ok := errors.AsType[*rebase.SchemaError](r.Worker(nil).Run(t.Context()))
	require.True(t, ok)
	_, err := r.Worker(nil).RunOnce(t.Context())
	_, ok = errors.AsType[*rebase.SchemaError](err)
	require.True(t, ok)
}

// Run's context ends in turn shortly after the first job, while further claims are under way, and during the start.
// Both moments follow the worker's progress, because the start can take seconds on a busy machine.
func TestAShutdownAtAnyMomentLeavesNoRowRunning(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	far, proxy := r.BehindWith(func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec })
	proxy.Delay(time.Millisecond)
	var untilFirstJob time.Duration // in the last round that ran a job
	for i := range harness.Rounds(30, 200) {
		r.EnqueueMany("x", 100, nil)
		ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
		began := time.Now()
		if i%2 == 1 {
			time.AfterFunc(rand.N(untilFirstJob), cancel)
		}
		var first sync.Once
		w := far.Worker(&rebase.WorkerOptions{PollOnly: true, PollInterval: time.Millisecond})
		w.Register("x", func(context.Context, *rebase.Job) error {
			first.Do(func() {
				untilFirstJob = time.Since(began)
				time.AfterFunc(rand.N(15*time.Millisecond), cancel)
			})
			return nil
		}, nil)
		err := w.Run(ctx)
		cancel()
		require.ErrorIs(t, ctx.Err(), context.Canceled, "no job has started in round %d", i)
		require.NoError(t, err, i)
		require.Zero(t, r.Count("status = 'running'"), i)
		require.Zero(t, harness.Ask[int](r, "select count(*)::int from rebase.claims"), i)
	}
	require.Zero(t, r.Count("status = 'pending' and attempts > 0"))
	require.Positive(t, r.Count("status = 'succeeded'"))
}
