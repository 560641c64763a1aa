package webhook_test

// A service with little load and dead endpoints. There are enough free slots, so only the lanes that are at their limit can
// delay a delivery.

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

// Five dead endpoints with a backlog occupy all the slots that they may. Deliveries from another process to a live endpoint
// need neither a poll nor the end of one of those requests.
func TestADeliveryIsNotLateForOthersBacklog(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const deads, backlog = deadEndpoints, 20
	r := newRig(t)
	arrived := make(chan struct{}, 1)
	addr := serve(t, func(_ http.ResponseWriter, req *http.Request) {
		_, _ = io.Copy(io.Discard, req.Body)
		arrived <- struct{}{}
	})
	store := map[string]webhook.Endpoint{"shop": endpointTo(t, "http://"+addr)}
	var batch []webhook.Delivery
	for i := range deads {
		id := fmt.Sprintf("dead %d", i)
		store[id] = endpointTo(t, "http://"+dead(t))
		batch = append(batch, slices.Repeat([]webhook.Delivery{{Endpoint: id}}, backlog)...)
	}
	opts := &webhook.Options{Timeout: time.Minute, EndpointConcurrency: flowLimit}
	d := r.dispatcher(webhook.Static(store), opts)
	_, err := d.SendAll(t.Context(), nil, batch)
	require.NoError(t, err)
	w := rebase.NewWorker(r.q, &rebase.WorkerOptions{Concurrency: flowSlots, PollInterval: time.Hour, ShutdownTimeout: time.Second})
	d.Register(w)
	r.start(w)
	require.Eventually(t, func() bool {
		var busy int
		err := r.pool.QueryRow(t.Context(), `select count(*) from rebase.jobs where status = 'running'`).Scan(&busy)
		return err == nil && busy == deads*min(flowLimit, backlog)
	}, patience, 10*time.Millisecond)

	elsewhere := webhook.New(rebase.New(r.pool, &rebase.Options{Logger: r.log}), webhook.Static(store), opts)
	for range 10 {
		_, err := elsewhere.Send(t.Context(), nil, webhook.Delivery{Endpoint: "shop"})
		require.NoError(t, err)
		select {
		case <-arrived:
		case <-time.After(patience):
			require.Fail(t, "it never arrives")
		}
	}
	var ended int
	require.NoError(t, r.pool.QueryRow(t.Context(), `select count(*) from rebase.jobs where last_error <> ''`).Scan(&ended))
	require.Zero(t, ended, "requests to dead endpoints that have ended")
}
