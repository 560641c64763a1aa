package webhook_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

func TestErrorsQuoteTheStartOfAResponseOnlyOnRequest(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusBadRequest)
		_, _ = io.WriteString(w, "no\x00\xff\nevent, and more")
	}))
	t.Cleanup(receiver.Close)
	r := harness.NewRig(t)
	store := webhook.Static(map[string]webhook.Endpoint{"e": {URL: receiver.URL, Secrets: []webhook.Secret{webhook.NewSecret()}}})
	for keep, want := range map[int]string{0: "webhook: status 400", 10: `webhook: status 400: "no\x00\xff\nevent"`} {
		d := webhook.New(r.Q, store, &webhook.Options{Client: receiver.Client(), ResponseBytes: keep, MaxAttempts: 1})
		require.EqualError(t, d.Ping(t.Context(), "e"), want)
		sent, err := d.Send(t.Context(), nil, webhook.Delivery{Endpoint: "e", Event: "order.paid"})
		require.NoError(t, err)
		w := r.Worker(nil)
		d.Register(w)
		_, err = w.RunOnce(t.Context())
		require.NoError(t, err)
		require.Equal(t, want, r.Ends(sent.JobID, rebase.StatusFailed).LastError)
	}
	require.Panics(t, func() { webhook.New(r.Q, store, &webhook.Options{ResponseBytes: 301}) })
}
