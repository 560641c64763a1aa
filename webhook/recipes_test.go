package webhook_test

// The recipe of example_signature_test.go. The tests in clients_test.go also use it, and that of example_proxy_test.go.

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

func TestAWrappedTransportAddsASignatureAndKeepsTheGuard(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	to := receive(t, nil)
	endpoint := r.endpoint(to.addr)
	endpoint.Header = http.Header{"X-Signing-Key": {headerToken}}
	store := webhook.Static(map[string]webhook.Endpoint{"shop": endpoint})

	d := r.dispatcher(store, &webhook.Options{Client: signingClient(&webhook.ClientOptions{Allow: loopback, Logger: r.log})})
	require.Equal(t, rebase.StatusSucceeded, r.attempt(d, r.send(d).JobID).Status)
	require.NoError(t, d.Ping(t.Context(), "shop"))
	guarded := r.dispatcher(store, &webhook.Options{Client: signingClient(nil)})
	requireCode(t, guarded.Ping(t.Context(), "shop"), "blocked: loopback", true)

	require.Len(t, to.all(), 2)
	for _, got := range to.all() {
		mac := hmac.New(sha256.New, []byte(headerToken))
		mac.Write(got.body)
		require.Equal(t, hex.EncodeToString(mac.Sum(nil)), got.header.Get("X-Signature"))
		require.NotContains(t, got.header, "X-Signing-Key")
		require.NoError(t, verify(t, got, mustParse(t, vectorSecret)))
	}
}
