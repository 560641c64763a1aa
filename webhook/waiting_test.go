package webhook_test

// Guarantee 7. A request that waits leaves its slot to other jobs, and its delivery stays a running job.

import (
	"context"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

// A waiting is a worker whose endpoints answer no request until the test lets them.
type waiting struct {
	*harness.Rig
	hooks  *webhook.Dispatcher
	worker *rebase.Worker
	answer func()
	open   chan struct{}
	begun  atomic.Int32 // all requests

	mu        sync.Mutex
	now, most int // requests that wait
}

// newWaiting returns a worker with the slots, which also runs the task "mail". Its requests leave their slots after a
// second, and time out only after the test's patience.
func newWaiting(t *testing.T, slots int, opts webhook.Options) *waiting {
	t.Parallel()
	r := newRig(t)
	w := &waiting{Rig: harness.NewRigOn(t, r.pool), open: make(chan struct{})}
	w.answer = sync.OnceFunc(func() { close(w.open) })
	opts.Client = &http.Client{Transport: w}
	opts.Timeout = 40 * time.Second
	opts.Logger = r.log
	store := webhook.Static(map[string]webhook.Endpoint{"a": r.endpoint("a.test"), "b": r.endpoint("b.test")})
	w.hooks = webhook.New(w.Q, store, &opts)
	w.worker = w.Worker(&rebase.WorkerOptions{Concurrency: slots, PollInterval: harness.NoPolls, ShutdownTimeout: time.Hour})
	w.hooks.Register(w.worker)
	w.worker.Register("mail", harness.Succeed, nil)
	return w
}

func (w *waiting) RoundTrip(req *http.Request) (*http.Response, error) {
	w.count(1)
	w.begun.Add(1)
	defer w.count(-1)
	select {
	case <-w.open:
		return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody, Request: req}, nil
	case <-req.Context().Done():
		return nil, req.Context().Err()
	}
}

func (w *waiting) count(change int) (now, most int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.now += change
	w.most = max(w.most, w.now)
	return w.now, w.most
}

func (w *waiting) send(endpoint string, n int, body string) (ids []int64) {
	for range n {
		sent, err := w.hooks.Send(w.T.Context(), nil, webhook.Delivery{Endpoint: endpoint, Body: []byte(body)})
		require.NoError(w.T, err)
		ids = append(ids, sent.JobID)
	}
	return ids
}

func (w *waiting) start() *harness.Running {
	running := w.Start(w.worker)
	w.T.Cleanup(w.answer)
	return running
}

// await waits until n requests are waiting, and none of them has a slot.
func (w *waiting) await(n int) {
	w.T.Helper()
	w.UntilWithoutHeartbeats(func() bool {
		if now, _ := w.count(0); now != n {
			return false
		}
		d := bridge.CurrentRun(w.worker).Dispatcher
		d.Lock()
		defer d.Unlock()
		return d.RunningLocked() == 0
	}, "%d requests wait", n)
}

func (w *waiting) mailIsSent() {
	id := w.Enqueue("mail", nil)
	w.UntilWithoutHeartbeats(func() bool { return w.Status(id) == rebase.StatusSucceeded }, "the mail is sent")
}

// allArrive lets the endpoints answer, and returns the highest number of requests that have waited at the same time.
func (w *waiting) allArrive() (most int) {
	w.answer()
	w.UntilWithoutHeartbeats(func() bool { return w.Count(`status <> 'succeeded' or attempts <> 1`) == 0 }, "all have arrived")
	_, most = w.count(0)
	return most
}

func TestTwoSilentEndpointsDelayNoOtherJobOfADefaultWorker(t *testing.T) {
	w := newWaiting(t, 0, webhook.Options{})
	w.send("a", 6, paid)
	w.send("b", 6, paid)
	w.start()
	w.await(8)
	w.mailIsSent()
	require.Equal(t, 8, w.allArrive(), "EndpointConcurrency still applies")
}

func TestAnExplicitConcurrencyLimitsTheRequestsAndDelaysNoOtherTask(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, slots := range map[string]int{"below the slots": 5, "equal to them": 3, "above them": 2} {
		t.Run(name, func(t *testing.T) {
			w := newWaiting(t, slots, webhook.Options{Concurrency: 3})
			w.send("a", 4, paid)
			last := w.send("b", 4, paid)[3]
			w.start()
			w.await(3)
			w.mailIsSent()
			require.Equal(t, rebase.ReasonSlotsBusy, w.Explain(last).Reason)
			require.Equal(t, 3, w.allArrive())
		})
	}
}

func TestWaitingRequestsDoNotMakeTheirWorkerFull(t *testing.T) {
	pgtest.InCheck(t)
	w := newWaiting(t, 2, webhook.Options{})
	w.send("a", 4, paid)
	w.start()
	w.await(4)
	require.NoError(t, w.worker.Ready(t.Context()))
	for _, task := range []string{"mail", webhook.Task} {
		x := w.Explain(w.Enqueue(task, &rebase.EnqueueOptions{Delay: time.Hour}))
		require.Equal(t, []int{0, 2}, []int{x.Busy, x.Slots}, task)
	}
	stats := w.Stats().Tasks[1]
	require.Equal(t, []any{webhook.Task, 4, 6}, []any{stats.Task, stats.Running, stats.Slots})
	pool, _ := bridge.Queue(w.Q)
	workers, err := health.Workers(t.Context(), pool)
	require.NoError(t, err)
	require.Equal(t, []int{4, 0}, []int{workers[0].Held, workers[0].Busy()})
}

func TestAWaitingRequestIsRenewedCancelledTimedOutAndGivenBackLikeAnyJob(t *testing.T) {
	w := newWaiting(t, 1, webhook.Options{EndpointConcurrency: 1})
	ids := w.send("a", 3, paid)
	running := w.start()
	w.await(1)

	lease := *w.Job(ids[0]).LockedUntil
	w.RenewUntil(w.worker, func() bool { return w.Job(ids[0]).LockedUntil.After(lease) }, "the lease is renewed")

	require.NoError(t, w.Q.Cancel(t.Context(), ids[0], ""))
	w.RenewUntil(w.worker, func() bool { return w.begun.Load() == 2 }, "the next request has begun")
	w.await(1)

	harness.TimeOut(w.worker)
	w.Until(func() bool { return w.begun.Load() == 3 }, "the last request has begun")
	require.Contains(t, w.Job(ids[1]).LastError, "timed out")
	w.await(1)

	d := bridge.CurrentRun(w.worker).Dispatcher
	d.Stop()
	running.Cancel()
	d.EndHandlers()
	require.NoError(t, running.Stop())
	job := w.Job(ids[2])
	require.Equal(t, []any{rebase.StatusPending, 0}, []any{job.Status, job.Attempts})
}

func TestRunOnceAndAShutdownWaitForARequestWithoutASlot(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	for _, once := range []bool{true, false} {
		t.Run(map[bool]string{true: "RunOnce", false: "a shutdown"}[once], func(t *testing.T) {
			w := newWaiting(t, 1, webhook.Options{})
			w.send("a", 2, paid)
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			done := make(chan error, 1)
			go func() {
				if !once {
					done <- w.worker.Run(ctx)
					return
				}
				_, err := w.worker.RunOnce(ctx)
				done <- err
			}()
			w.await(2)
			d := bridge.CurrentRun(w.worker).Dispatcher
			if !once {
				stop()
			}
			d.Lock()
			busy := d.BusyLocked() && d.WorkingLocked()
			d.Unlock()
			require.True(t, busy)
			w.answer()
			require.NoError(t, harness.Await(t, done))
			require.Equal(t, 2, w.Count(`status = 'succeeded' and attempts = 1`))
		})
	}
}

// timesOut lets each request time out. No real time passes.
type timesOut struct{}

func (timesOut) RoundTrip(*http.Request) (*http.Response, error) { return nil, os.ErrDeadlineExceeded }

func TestTimeoutsPutNoEndpointOnHold(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	db := harness.NewRigOn(t, r.pool)
	d := r.to("shop.test", &webhook.Options{Client: &http.Client{Transport: timesOut{}}, Concurrency: 1})
	for range 12 {
		r.send(d)
	}
	require.Equal(t, 12, r.once(d))
	require.Zero(t, harness.Ask[int](db, `select count(*) from rebase.limits`))
	require.Equal(t, webhook.Task, schema.DeliveryTask)
	require.True(t, harness.Ask[bool](db, `select `+schema.TimesOut(`'shop'`)), "the verdict recognises the error")
}
