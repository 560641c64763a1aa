package webhook_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

func TestADeliveryWaitsForTheRetryOfAnEarlierOneOfItsSequence(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	to := receive(t, func(n int, w http.ResponseWriter) {
		if n == 1 {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	d := r.to(to.addr, nil)
	sent, err := d.SendAll(t.Context(), nil, []webhook.Delivery{
		{Endpoint: "shop", Body: []byte("placed"), Sequence: "order 7"},
		{Endpoint: "shop", Body: []byte("paid"), Sequence: "order 7"},
	})
	require.NoError(t, err)
	require.Equal(t, 1, r.once(d))
	r.attempt(d, sent[0].JobID)
	var bodies []string
	for _, got := range to.all() {
		bodies = append(bodies, string(got.body))
	}
	require.Equal(t, []string{"placed", "placed", "paid"}, bodies)
}

func TestEndpointsDoNotShareSequences(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	d := r.to(receive(t, nil).addr, nil)
	long := strings.Repeat("e", 255)
	sent, err := d.SendAll(t.Context(), nil, []webhook.Delivery{
		{Endpoint: "a", Sequence: "b:c"}, {Endpoint: "a:b", Sequence: "c"}, {Endpoint: "b", Sequence: "b:c"},
		{Endpoint: long, Sequence: "1"}, {Endpoint: long, Sequence: "2"}, {Endpoint: long[1:] + "f", Sequence: "1"},
	})
	require.NoError(t, err)
	names := map[string]bool{"": true}
	for _, s := range sent {
		require.NotContains(t, names, r.job(s.JobID).Sequence)
		names[r.job(s.JobID).Sequence] = true
	}
	_, err = d.Send(t.Context(), nil, webhook.Delivery{Endpoint: "a", Sequence: "\x00"})
	require.ErrorAs(t, err, new(*rebase.PayloadError))
}

func TestADeliveryWithAnyOutcomeFollowsOneThatHasFailedForGood(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	to := receive(t, func(int, http.ResponseWriter) {})
	d := r.to(to.addr, nil)
	sent, err := d.SendAll(t.Context(), nil, []webhook.Delivery{
		{Endpoint: "shop", Body: []byte("placed"), Sequence: "order 7"},
		{Endpoint: "shop", Body: []byte("paid"), Sequence: "order 7", AnyOutcome: true},
	})
	require.NoError(t, err)
	_, err = r.pool.Exec(t.Context(), `update rebase.jobs set status = 'failed', dead = true, finished_at = now() where id = $1`, sent[0].JobID)
	require.NoError(t, err)
	require.Equal(t, 1, r.once(d))
	require.Equal(t, "paid", string(to.all()[0].body))
}
