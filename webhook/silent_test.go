package webhook_test

// Guarantee 7. An endpoint that keeps timing out leaves its slots to other jobs.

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
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/webhook"
)

// A script answers each request to a host with a status, or with a timeout if that is 0. No real time passes.
type script func(host string) (status int)

func (s script) RoundTrip(req *http.Request) (*http.Response, error) {
	status := s(req.URL.Hostname())
	if status == 0 {
		return nil, os.ErrDeadlineExceeded
	}
	return &http.Response{StatusCode: status, Body: http.NoBody, Request: req}, nil
}

// scripted returns a dispatcher with default options whose endpoints have the names of their hosts.
func (r *rig) scripted(s script, hosts ...string) *webhook.Dispatcher {
	store := map[string]webhook.Endpoint{}
	for _, host := range hosts {
		store[host] = r.endpoint(host)
	}
	return webhook.New(r.q, webhook.Static(store), &webhook.Options{Client: &http.Client{Transport: s}, Logger: r.log})
}

func (r *rig) sendMany(d *webhook.Dispatcher, endpoint string, n int) {
	batch := make([]webhook.Delivery, n)
	for i := range batch {
		batch[i] = webhook.Delivery{Endpoint: endpoint, Body: []byte(paid)}
	}
	_, err := d.SendAll(r.t.Context(), nil, batch)
	require.NoError(r.t, err)
}

// onceWithSlots runs the due deliveries. With one slot, each of them fills the worker.
func (r *rig) onceWithSlots(d *webhook.Dispatcher, slots int) {
	w := rebase.NewWorker(r.q, &rebase.WorkerOptions{PollOnly: true, Concurrency: slots})
	d.Register(w)
	_, err := w.RunOnce(r.t.Context())
	require.NoError(r.t, err)
}

// An endpoint gets four of the five slots, so a hold would help no other job.
func TestSlowEventsPauseNoEndpointInAWorkerWithAFreeSlot(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	db := harness.NewRigOn(t, r.pool)
	var requests atomic.Int64
	d := r.scripted(func(string) int {
		if requests.Add(1) <= 20 {
			return 0
		}
		return http.StatusOK
	}, "shop.test")
	r.sendMany(d, "shop.test", 30)
	r.once(d)
	require.GreaterOrEqual(t, db.Count(`status = 'succeeded'`), 10)
	require.Zero(t, harness.Ask[int](db, `select count(*) from rebase.limits`))
}

func TestSilentEndpointsArePausedUntilTheyAnswer(t *testing.T) {
	t.Parallel()
	require.Equal(t, webhook.Task, schema.DeliveryTask)
	r := newRig(t)
	db := harness.NewRigOn(t, r.pool)
	var silent atomic.Bool
	var timeouts atomic.Int64
	silent.Store(true)
	d := r.scripted(func(host string) int {
		if host != "good.test" && silent.Load() {
			timeouts.Add(1)
			return 0
		}
		return http.StatusOK
	}, "a.test", "b.test", "good.test")
	r.sendMany(d, "a.test", 30)
	r.sendMany(d, "b.test", 30)
	r.sendMany(d, "good.test", 20)
	r.onceWithSlots(d, 1)

	require.Equal(t, 20, db.Count(`status = 'succeeded'`))
	require.EqualValues(t, 2*4, timeouts.Load())
	const holds = `select count(*) from rebase.limits where held_until - now() between '1 min' and '5 min'`
	require.Equal(t, 2, harness.Ask[int](db, holds))
	db.Exec(`insert into rebase.workers (id, host, tasks, concurrency, lease) values ('w', 'h', $1, 5, '5 min')`, []string{webhook.Task})
	waiting := harness.Ask[int64](db, `select min(id) from rebase.jobs where lane = 'a.test' and attempts = 0`)
	require.Contains(t, db.Explain(waiting).String(), "its endpoint keeps timing out, and is on hold until")
	requireCode(t, d.Ping(t.Context(), "a.test"), "timeout", false)

	// After the pause, the first timeout is enough.
	timeouts.Store(0)
	db.Exec(`update rebase.limits set held_until = now()`)
	r.onceWithSlots(d, 1)
	require.EqualValues(t, 2, timeouts.Load())
	require.Equal(t, 2, harness.Ask[int](db, holds))

	silent.Store(false)
	ended, released, err := action.EndHold(t.Context(), db.Q, webhook.Task, "a.test")
	require.NoError(t, err)
	require.True(t, ended)
	require.Positive(t, released, "the deliveries that have caused the hold")
	db.Exec(`update rebase.limits set held_until = now() where lane = 'b.test'`)
	r.once(d)
	require.Zero(t, db.Count(`attempts = 0`))
	require.Zero(t, harness.Ask[int](db, holds))
}

// The requests that hang end after all others, so their timeouts follow each other.
func TestRareTimeoutsPauseNoEndpointEvenIfTheyEndTogether(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	db := harness.NewRigOn(t, r.pool)
	var requests atomic.Int64
	var hanging sync.WaitGroup
	hanging.Add(4)
	d := r.scripted(func(string) int {
		if requests.Add(1)%10 != 0 {
			return http.StatusOK
		}
		hanging.Done()
		hanging.Wait()
		return 0
	}, "shop.test")
	r.sendMany(d, "shop.test", 40)
	r.onceWithSlots(d, 4)
	require.Equal(t, 36, db.Count(`status = 'succeeded'`))
	require.Zero(t, harness.Ask[int](db, `select count(*) from rebase.limits`))
}

func TestOnlyTimeoutsInTheEndpointsOwnLanePauseIt(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		status int
		lane   string
	}{"quick failures": {http.StatusInternalServerError, "shop.test"}, "a shared lane": {0, "shared"}, "no lane": {0, ""}} {
		r := newRig(t)
		db := harness.NewRigOn(t, r.pool)
		d := r.scripted(func(string) int { return c.status }, "shop.test")
		r.sendMany(d, "shop.test", 12)
		db.Exec(`update rebase.jobs set lane = $1`, c.lane)
		r.onceWithSlots(d, 1)
		require.Zero(t, db.Count(`attempts = 0`), name)
		require.Zero(t, harness.Ask[int](db, `select count(*) from rebase.limits`), name)
	}
}

// Real requests wait for the dispatcher's Timeout here. A stall can only add timeouts, and the other jobs still run.
func TestJobsOfAnotherTaskRunAlongsideTwoSilentEndpoints(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	db := harness.NewRigOn(t, r.pool)
	store := map[string]webhook.Endpoint{"a": r.endpoint(dead(t)), "b": r.endpoint(dead(t))}
	d := r.dispatcher(webhook.Static(store), &webhook.Options{Timeout: 500 * time.Millisecond})
	r.sendMany(d, "a", 200)
	r.sendMany(d, "b", 200)
	db.EnqueueMany("mail", 200, nil)
	w := rebase.NewWorker(r.q, nil)
	d.Register(w)
	w.Register("mail", func(context.Context, *rebase.Job) error { return nil }, nil)
	r.start(w)
	db.Until(func() bool { return db.Count(`status = 'succeeded'`) == 200 }, "the mails are sent")
	db.Until(func() bool { return harness.Ask[int](db, `select count(*) from rebase.limits`) > 0 }, "an endpoint is paused")
}

// The worker has free slots, but the silent endpoint uses up the limit that all endpoints share.
func TestASilentEndpointIsPausedIfAnOperatorHasLimitedTheDeliveries(t *testing.T) {
	t.Parallel()
	for _, limits := range []rebase.Limits{{Slots: 3}, {Rate: rebase.Rate{Jobs: 20, Per: time.Hour, Burst: 20}}} {
		r := newRig(t)
		limits.Task = webhook.Task
		require.NoError(t, r.q.SetLimits(t.Context(), limits))
		d := r.scripted(func(string) int { return 0 }, "shop.test")
		r.sendMany(d, "shop.test", 12)
		r.once(d)
		require.Equal(t, 1, harness.Ask[int](harness.NewRigOn(t, r.pool), `select count(held_until) from rebase.limits`), "%+v", limits)
	}
}
