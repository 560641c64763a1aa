package reaper_test

// Guarantee 4: a kill during a shutdown costs a job seconds, and no attempt.

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/faultnet"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// A deploy is a worker behind a proxy that runs the rig's only job.
type deploy struct {
	*harness.Rig
	worker  *rebase.Worker
	running *harness.Running
	proxy   *faultnet.Proxy
	release func() // lets the handler return, which ignores its context
}

func newDeploy(r *harness.Rig, opts rebase.WorkerOptions) *deploy {
	far, proxy := r.Behind()
	held, release := context.WithCancel(r.T.Context())
	d := &deploy{Rig: r, worker: far.Worker(&opts), proxy: proxy, release: release}
	begun := make(chan struct{})
	d.worker.Register("x", func(context.Context, *rebase.Job) error {
		close(begun)
		<-held.Done()
		return nil
	}, nil)
	d.running = far.Start(d.worker)
	harness.Await(r.T, begun)
	return d
}

func (d *deploy) isMarked() bool {
	return harness.Ask[bool](d.Rig, `select ending from rebase.claims`)
}

// terminate begins the shutdown. It requests no renewal, and the next regular one is later than the test's patience.
func (d *deploy) terminate() {
	d.running.Cancel()
	d.Until(d.isMarked, "the claim is marked")
}

// leaseEnds returns the time until the end of the lease, which must be the same in the claim and in the job's row.
func (d *deploy) leaseEnds() time.Duration {
	return harness.Ask[time.Duration](d.Rig, `
		select k.locked_until - now() from rebase.claims k join rebase.jobs j on j.fence = k.token and j.locked_until = k.locked_until`)
}

func (d *deploy) end() {
	d.proxy.Refuse(false)
	d.release()
	require.NoError(d.T, d.running.Stop())
}

func TestTenKillsDuringShutdownsLeaveAJobAllItsAttempts(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 1})
	for i := range 10 {
		d := newDeploy(r, rebase.WorkerOptions{ShutdownTimeout: time.Hour})
		d.terminate()
		harness.Kill(d.proxy)
		if i%2 == 0 {
			r.Expire()
		} else { // a lock file calls the same function
			_, err := r.Q.Reclaim(t.Context(), r.Job(id).LockedBy)
			require.NoError(t, err)
		}
		r.Reap()
		d.end()

		job := r.Job(id)
		require.Equal(t, rebase.StatusPending, job.Status)
		require.Zero(t, job.Attempts)
		require.Equal(t, job.CreatedAt, job.RunAt, "it keeps its place")
		require.Empty(t, job.LastError)
		require.Equal(t, "released", job.History[i].Outcome)
	}
	require.Equal(t, 1, r.Count("crashes = 0"))
	require.Zero(t, r.Stats().LeaseExpirations, "each deploy would cause an alert")
	require.Equal(t, 1, r.Once("x", nil, harness.Succeed))
}

func TestAKillDuringAShutdownKeepsTheCountOfEarlierCrashes(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("x", nil)
	r.Exec(`update rebase.jobs set crashes = 2, attempts = 1`)
	d := newDeploy(r, rebase.WorkerOptions{ShutdownTimeout: time.Hour})
	d.terminate()
	harness.Kill(d.proxy)
	r.Expire()
	r.Reap()
	d.end()
	require.Equal(t, 1, r.Count("status = 'pending' and crashes = 2 and attempts = 1 and run_at = created_at"))
}

func TestAShutdownShortensALeaseAndNeverLengthensIt(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		opts rebase.WorkerOptions
		want time.Duration
	}{
		"shorter":    {rebase.WorkerOptions{VisibilityTimeout: 5 * time.Hour, ShutdownTimeout: time.Hour}, time.Hour},
		"longer":     {rebase.WorkerOptions{VisibilityTimeout: time.Hour, ShutdownTimeout: 5 * time.Hour}, time.Hour},
		"NoLockFile": {rebase.WorkerOptions{VisibilityTimeout: 5 * time.Hour, ShutdownTimeout: time.Hour, NoLockFile: true}, 5 * time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			r.Enqueue("x", nil)
			d := newDeploy(r, c.opts)
			d.terminate()
			require.InDelta(t, c.want.Minutes(), d.leaseEnds().Minutes(), 2)

			r.Exec(`update rebase.claims set ending = false`)
			r.RenewUntil(d.worker, d.isMarked, "another renewal has followed")
			require.InDelta(t, c.want.Minutes(), d.leaseEnds().Minutes(), 2)
			d.end()
		})
	}
}

// After a deploy, the only reaper may be that of a new process, which would wait 41.5 s for a usual lease.
func TestANewWorkerSoonTakesBackTheJobsOfADefaultShutdown(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("x", nil)
	d := newDeploy(r, rebase.WorkerOptions{})
	bridge.CurrentRun(d.worker).Recorder.BeginEnding(time.Now().Add(15 * time.Second))
	r.RenewUntil(d.worker, d.isMarked, "the claim is marked")
	harness.Kill(d.proxy)
	require.LessOrEqual(t, d.leaseEnds(), 18*time.Second)

	reaper := stepper.NewReaper(r.Worker(nil))
	defer reaper.Close()
	r.Until(func() bool { // a renewal that has already reached the server can still extend the lease
		r.Expire()
		tokens, err := reaper.Look(t.Context(), 14*time.Second)
		require.NoError(t, err)
		return len(tokens) == 1
	}, "the reaper finds the claim")
	d.end()
}

func TestAHandlerThatOutlastsAShutdownGetsAWholeLeaseAndNoMark(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", nil)
	d := newDeploy(r, rebase.WorkerOptions{VisibilityTimeout: time.Hour, ShutdownTimeout: 20 * time.Second})
	d.terminate()
	require.ErrorAs(t, d.running.Stop(), new(*rebase.ShutdownError))
	require.False(t, d.isMarked())
	require.InDelta(t, 60, d.leaseEnds().Minutes(), 2)
	require.Equal(t, time.Hour, harness.Ask[time.Duration](r, `select lease from rebase.claims`))

	r.Expire()
	r.Reap()
	require.Equal(t, "crashed", r.Job(id).History[0].Outcome)
}
