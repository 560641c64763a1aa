package webhook_test

// The priorities of deliveries, among the tasks of a worker and among endpoints.

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

func TestDeliveriesHaveThePrioritiesOfTheOptions(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(receiver.Close)
	endpoint := r.endpoint(receiver.Listener.Addr().String())
	var order []string // the worker has one slot
	opts := &webhook.Options{
		Priority: -1, LanePriorities: map[string]int{"payments": 2},
		OnDelivery: func(_ context.Context, a webhook.Attempt) { order = append(order, a.Endpoint) },
	}
	d := r.dispatcher(webhook.Static(map[string]webhook.Endpoint{"analytics": endpoint, "payments": endpoint}), opts)
	clear(opts.LanePriorities) // New has copied the map
	for range 4 {              // with more, unrecorded results could fill the slots of a lane, and a lower priority would rightly start
		for _, id := range []string{"analytics", "payments"} {
			_, err := d.Send(t.Context(), nil, webhook.Delivery{Endpoint: id, Event: "order.paid", Body: []byte(paid)})
			require.NoError(t, err)
		}
		_, err := r.q.Enqueue(t.Context(), "mail", nil, nil)
		require.NoError(t, err)
	}
	w := rebase.NewWorker(r.q, &rebase.WorkerOptions{Concurrency: 1})
	d.Register(w)
	w.Register("mail", func(context.Context, *rebase.Job) error {
		order = append(order, "mail")
		return nil
	}, nil)
	n, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.Equal(t, 12, n)
	require.Equal(t, []string{"payments", "mail", "analytics"}, slices.Compact(order))
}

func TestRegisterPanicsIfThePriorityOfDeliveriesIsOutOfRange(t *testing.T) {
	t.Parallel()
	q := rebase.New(nil, nil)
	d := webhook.New(q, webhook.Static(nil), &webhook.Options{Priority: 1001})
	require.PanicsWithValue(t, `rebase: Register: task "webhook-delivery": option Priority 1001 is not between -1,000 and 1,000`,
		func() { d.Register(rebase.NewWorker(q, nil)) })
}
