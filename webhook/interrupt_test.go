package webhook_test

// Requests that are in progress when their worker stops or their job is cancelled.

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/webhook"
)

// underWay starts a worker with a single delivery to an endpoint that never responds.
func (r *rig) underWay(addr string) (id int64, stop func() error) {
	r.t.Helper()
	d := r.to(addr, &webhook.Options{Timeout: 60 * time.Second})
	id = r.send(d).JobID
	w := rebase.NewWorker(r.q, &rebase.WorkerOptions{ShutdownTimeout: 600 * time.Millisecond})
	d.Register(w)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- w.Run(ctx) }()
	r.t.Cleanup(cancel)
	require.Eventually(r.t, func() bool { return r.job(id).Status == rebase.StatusRunning }, patience, 5*time.Millisecond)
	return id, func() error { cancel(); return <-done }
}

// A request that a shutdown interrupted does not count as an attempt, and is repeated immediately.
func TestAShutdownUsesNoAttempt(t *testing.T) { // not parallel, because the shutdown leaves 200 ms for the result
	r := newRig(t)
	id, stop := r.underWay(dead(t))
	require.NoError(t, stop())
	job := r.job(id)
	require.Equal(t, rebase.StatusPending, job.Status)
	require.Zero(t, job.Attempts)
	require.Equal(t, 1, job.Runs)
}

// Cancelling a delivery interrupts its request.
func TestACancelledDeliveryIsCutOff(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	l, cut := listen(t), make(chan error, 1)
	go func() {
		c, err := l.Accept()
		if err == nil {
			_, err = io.Copy(io.Discard, c) // until the client closes the connection
		}
		cut <- err
	}()
	id, stop := r.underWay(l.Addr().String())
	require.NoError(t, r.q.Cancel(t.Context(), id, "the order was withdrawn"))
	select {
	case err := <-cut:
		require.NoError(t, err)
	case <-time.After(patience):
		require.Fail(t, "the request goes on")
	}
	require.NoError(t, stop())
	job := r.job(id)
	require.Equal(t, rebase.StatusCancelled, job.Status)
	require.Equal(t, "the order was withdrawn", job.LastError)
}
