package webhook_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"time"

	"github.com/rebasejobs/rebase/webhook"
)

// proxyClient returns a client for Options.Client. Keep the transport's four limits, because the dispatcher does not
// set them for you.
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

// To send through a proxy, pass a client of your own as Options.Client. The proxy must then refuse addresses that are
// not public, because this client does not check them.
func ExampleOptions_proxy() {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusForbidden) // this proxy refuses every address
	}))
	defer proxy.Close()
	address, err := url.Parse(proxy.URL)
	if err != nil {
		panic(err)
	}
	opts := &webhook.Options{Client: proxyClient(address)} // pass these to webhook.New

	resp, err := opts.Client.Post("https://shop.example/hooks", "application/json", http.NoBody)
	if err == nil {
		defer func() { _ = resp.Body.Close() }()
	}
	fmt.Println(webhook.Outcome(context.Background(), resp, err))
	// Output:
	// webhook: status 403
}
