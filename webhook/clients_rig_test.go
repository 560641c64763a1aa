package webhook_test

// The kinds of clients that users pass to a dispatcher, and a proxy. A plain client has no guard, so its dialer accepts
// only addresses on loopback, and resolves no name.

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync"
	"testing"

	"github.com/rebasejobs/rebase/webhook"
)

var clientKinds = map[string]func(*testing.T) *http.Client{
	"default":   func(t *testing.T) *http.Client { return localClient(t, webhook.OwnClientOptions()) },
	"NewClient": func(t *testing.T) *http.Client { return localClient(t, webhook.ClientOptions{}) },
	"wrapped": func(t *testing.T) *http.Client {
		return &http.Client{Transport: signer{localClient(t, webhook.ClientOptions{}).Transport}}
	},
	"plain": plainClient,
	"proxy": func(t *testing.T) *http.Client { return confine(t, proxyClient(serveProxy(t))) },
}

func eachClient(t *testing.T, test func(t *testing.T, kind string)) {
	for kind := range clientKinds {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			test(t, kind)
		})
	}
}

func localClient(t *testing.T, o webhook.ClientOptions) *http.Client {
	o.Allow = loopback
	o.TLS = trusted()
	return newClient(t, o)
}

func plainClient(t *testing.T) *http.Client {
	return confine(t, &http.Client{Transport: &http.Transport{ForceAttemptHTTP2: true}})
}

// confine restricts a client to loopback, and makes it trust the certificate of package httptest.
func confine(t *testing.T, client *http.Client) *http.Client {
	transport := client.Transport.(*http.Transport)
	transport.DialContext = dialLoopback
	transport.TLSClientConfig = trusted().Clone()
	t.Cleanup(transport.CloseIdleConnections)
	return client
}

var trusted = sync.OnceValue(func() *tls.Config {
	srv := httptest.NewTLSServer(nil)
	defer srv.Close()
	return &tls.Config{RootCAs: srv.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs}
})

func dialLoopback(ctx context.Context, network, address string) (net.Conn, error) {
	if host, _, _ := net.SplitHostPort(address); net.ParseIP(host) == nil {
		_, err := names(nil)(ctx, host)
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	return onlyLoopback(new(net.Dialer).DialContext)(ctx, network, address)
}

// serveProxy starts a proxy that relays the endpoint's bytes unchanged. It responds with 502 if it cannot connect. The
// password in its URL is a token that no output may contain.
func serveProxy(t *testing.T) *url.URL {
	addr := serve(t, func(w http.ResponseWriter, req *http.Request) {
		endpoint, err := dialLoopback(req.Context(), "tcp", req.Host)
		if err != nil {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		defer func() { _ = endpoint.Close() }()
		if req.Method != http.MethodConnect {
			_ = req.Write(endpoint)
		}
		client, buffered, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return
		}
		defer func() { _ = client.Close() }()
		if req.Method == http.MethodConnect {
			_, _ = io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
		}
		go func() {
			_, _ = io.Copy(endpoint, buffered)
			_ = endpoint.Close()
		}()
		_, _ = io.Copy(client, endpoint)
	})
	return &url.URL{Scheme: "http", Host: addr, User: url.UserPassword("sender", headerToken)}
}

// serveTLS starts a server that also offers HTTP/2, and returns its URL. config may be nil.
func serveTLS(t *testing.T, config *tls.Config, h http.HandlerFunc) string {
	srv := httptest.NewUnstartedServer(h)
	srv.Config.ErrorLog = discardLog
	srv.TLS = config
	srv.EnableHTTP2 = true
	srv.StartTLS()
	t.Cleanup(srv.Close)
	return srv.URL
}

// endpointAt is like rig.endpoint, but origin includes the scheme.
func (r *rig) endpointAt(origin string) webhook.Endpoint {
	e := r.endpoint("shop.test")
	e.URL = origin + "/hooks/" + pathToken + "?key=" + queryToken
	return e
}

// roundTripper is an http.RoundTripper made of a function.
type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(req *http.Request) (*http.Response, error) { return f(req) }
