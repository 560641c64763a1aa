package webhook_test

// The recipes of docs/guides/webhooks.md. The tests in clients_test.go also use both.

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/webhook"
)

func proxyClient(proxy *url.URL) *http.Client {
	return &http.Client{
		Transport: &http.Transport{
			Proxy: http.ProxyURL(proxy),
			OnProxyConnectResponse: func(ctx context.Context, _ *url.URL, _ *http.Request, resp *http.Response) error {
				return webhook.Outcome(ctx, resp, nil) // reports the proxy's status
			},
			TLSHandshakeTimeout:    10 * time.Second,
			MaxResponseHeaderBytes: 64 << 10,
			MaxIdleConnsPerHost:    8,
			IdleConnTimeout:        4 * time.Second,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

type signer struct{ next http.RoundTripper }

func (s signer) RoundTrip(req *http.Request) (*http.Response, error) {
	key := req.Header.Get("X-Signing-Key")
	if key == "" {
		return s.next.RoundTrip(req)
	}
	body, err := io.ReadAll(req.Body)
	_ = req.Body.Close()
	if err != nil {
		return nil, err
	}
	mac := hmac.New(sha256.New, []byte(key))
	mac.Write(body)

	req = req.Clone(req.Context())
	req.Body = io.NopCloser(bytes.NewReader(body))
	req.Header.Del("X-Signing-Key")
	req.Header.Set("X-Signature", hex.EncodeToString(mac.Sum(nil)))
	return s.next.RoundTrip(req)
}

func signingClient(opts *webhook.ClientOptions) *http.Client {
	client := webhook.NewClient(opts)
	client.Transport = signer{client.Transport}
	return client
}

func TestTheGuideShowsTheTestedRecipes(t *testing.T) {
	t.Parallel()
	guide, err := os.ReadFile("../docs/guides/webhooks.md")
	require.NoError(t, err)
	tested, err := os.ReadFile("recipes_test.go")
	require.NoError(t, err)
	recipes := regexp.MustCompile("(?s)```go\n((?:func|type) .*?)```").FindAllStringSubmatch(string(guide), -1)
	require.Len(t, recipes, 2)
	for _, recipe := range recipes {
		require.Contains(t, string(tested), recipe[1])
	}
}

func TestAWrappedTransportAddsASignatureAndKeepsTheGuard(t *testing.T) {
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
