package webhook_test

// A receiver that asks for a pause gets none of its waiting deliveries.

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
	"github.com/rebasejobs/rebase/webhook"
)

func refuse(code int, retryAfter string) func(int, http.ResponseWriter) {
	return func(_ int, w http.ResponseWriter) {
		w.Header().Set("Retry-After", retryAfter)
		w.WriteHeader(code)
	}
}

func TestRetryAfterPausesOnlyItsEndpoint(t *testing.T) {
	t.Parallel()
	for _, code := range []int{http.StatusTooManyRequests, http.StatusServiceUnavailable} {
		r := newRig(t)
		db := harness.NewRigOn(t, r.pool)
		r.q = rebase.New(harness.PoolAs(t, r.pool, "worker"), &rebase.Options{Logger: r.log})
		busy, other := receive(t, refuse(code, "7200")), receive(t, nil)
		d := r.dispatcher(webhook.Static(map[string]webhook.Endpoint{"shop": r.endpoint(busy.addr), "other": r.endpoint(other.addr)}), nil)
		for range 40 {
			r.send(d)
		}
		r.once(d)
		_, err := d.Send(t.Context(), nil, webhook.Delivery{Endpoint: "other", Event: "order.paid", Body: []byte(paid)})
		require.NoError(t, err)
		r.once(d)

		require.Len(t, other.all(), 1)
		refused := len(busy.all())
		require.LessOrEqual(t, refused, 4, "only the requests that were under way")
		require.Equal(t, refused, db.Count(`attempts = 1 and run_at - updated_at between '120 min' and '132 min'`))
		require.Equal(t, 40-refused, db.Count(`attempts = 0`))
		require.True(t, harness.Ask[bool](db, `select held_until - now() between '4 min' and '5 min' from rebase.limits where lane = 'shop'`))
	}
}

func TestAnEndpointThatAlwaysAsksForAPauseGetsDeadLetters(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	to := receive(t, refuse(http.StatusTooManyRequests, "1"))
	d := r.to(to.addr, &webhook.Options{MaxAttempts: 2, Backoff: func(int) time.Duration { return 0 }})
	id := r.send(d).JobID
	w := rebase.NewWorker(r.q, nil)
	d.Register(w)
	r.start(w)
	harness.NewRigOn(t, r.pool).Ends(id, rebase.StatusFailed)
	require.Len(t, to.all(), 2)
}

func TestWaitingDeliveriesContinueAfterThePause(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, attempts := range []int{1, 2} { // the refused delivery is a dead letter, or waits for an hour
		r := newRig(t)
		to := receive(t, func(n int, w http.ResponseWriter) {
			if n == 1 {
				refuse(http.StatusTooManyRequests, "1")(n, w)
			}
		})
		d := r.to(to.addr, &webhook.Options{EndpointConcurrency: 1, MaxAttempts: attempts})
		r.send(d)
		r.send(d)
		w := rebase.NewWorker(r.q, &rebase.WorkerOptions{PollInterval: harness.NoPolls})
		d.Register(w)
		r.start(w)
		harness.NewRigOn(t, r.pool).Until(func() bool {
			stepper.Of(w).SkipHeartbeat()
			return len(to.all()) == 2
		}, "the second delivery arrives")
		got := to.all()
		require.GreaterOrEqual(t, got[1].at.Sub(got[0].at), time.Second)
	}
}

func TestOtherRefusalsPauseNothing(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, c := range map[string]struct {
		code             int
		retryAfter, lane string
		delays           int // the minimum number of different ones
	}{
		"another status": {http.StatusInternalServerError, "7200", "shop", 2},
		"no header":      {http.StatusTooManyRequests, "", "shop", 1},
		"another lane":   {http.StatusTooManyRequests, "7200", "shared", 2},
		"no lane":        {http.StatusTooManyRequests, "7200", "", 2},
	} {
		r := newRig(t)
		db := harness.NewRigOn(t, r.pool)
		d := r.to(receive(t, refuse(c.code, c.retryAfter)).addr, nil)
		for range 3 {
			r.send(d)
		}
		db.Exec(`update rebase.jobs set lane = $1`, c.lane)
		require.Equal(t, 3, r.once(d), name)
		require.Zero(t, harness.Ask[int](db, `select count(*) from rebase.limits`), name)
		require.GreaterOrEqual(t, harness.Ask[int](db, `select count(distinct run_at - updated_at) from rebase.jobs`), c.delays, name)
	}
}
