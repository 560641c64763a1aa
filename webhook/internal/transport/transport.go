// Package transport sends HTTP requests to endpoints that cannot be trusted, and interprets their responses and errors.
//
// [New] returns a transport that connects only through the guard, and that limits the memory that a response can use.
// [Adopt] applies the rules for responses to any other client.
// [ErrorCode] and [RetryAfter] convert errors and headers into fixed phrases and numbers, which are safe to store.
package transport

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/rebasejobs/rebase/webhook/internal/guard"
)

const (
	defaultConns = 8
	maxIdle      = 100
	maxHeaders   = 64 << 10
	maxBody      = 64 << 10
	// idleTimeout is shorter than the 5 s after which common servers close an idle connection. A POST on a connection
	// that the server is closing fails, and would use an attempt.
	idleTimeout = 4 * time.Second
)

// New returns a transport that connects with d. conns is the maximum number of connections to a host. If zero, 8. If
// negative, there is no limit. For each request, requestURL returns the URL to use, or the error of the request.
func New(d *guard.Dialer, conns int, requestURL func(*url.URL) (*url.URL, error)) http.RoundTripper {
	t := &transport{base: newBase(d, conns), requestURL: requestURL}
	t.lifted = t.base
	if conns == 0 {
		t.lifted = newBase(d, -1)
	}
	return t
}

type liftKey struct{}

// LiftDefaultLimit returns a context for requests to which only an explicit limit of connections applies. A context
// reaches the transport even if the user has wrapped it.
func LiftDefaultLimit(ctx context.Context) context.Context {
	return context.WithValue(ctx, liftKey{}, true)
}

// newBase sets every field on purpose. Proxy is nil, so the environment cannot select a proxy. HTTP/2 is off, because
// one connection would carry many requests: a connection that hangs would fail them all, and MaxConnsPerHost would not
// limit the requests.
func newBase(d *guard.Dialer, conns int) *http.Transport {
	conns = cmp.Or(conns, defaultConns)
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	return &http.Transport{
		DialContext:            d.DialContext,
		DialTLSContext:         d.DialTLSContext,
		Protocols:              protocols,
		DisableCompression:     true, // a small gzip body could expand to a large one
		MaxResponseHeaderBytes: maxHeaders,
		MaxConnsPerHost:        max(conns, 0),
		MaxIdleConns:           maxIdle,
		MaxIdleConnsPerHost:    maxIdle, // all endpoints may share one host
		IdleConnTimeout:        idleTimeout,
	}
}

// transport adds rules to an http.Transport for which net/http has no setting.
type transport struct {
	base       *http.Transport
	lifted     *http.Transport // for requests with LiftDefaultLimit
	requestURL func(*url.URL) (*url.URL, error)
}

func (t *transport) RoundTrip(req *http.Request) (*http.Response, error) {
	u, err := t.requestURL(req.URL)
	if err != nil {
		if req.Body != nil {
			_ = req.Body.Close() // a RoundTripper must close the body even if it fails
		}
		return nil, err
	}
	sent := req.WithContext(guard.WithDeadline(req.Context())) // a copy: a RoundTripper must not change req
	if req.Host == req.URL.Host {
		sent.Host = u.Host
	}
	sent.URL = u
	base := t.base
	if req.Context().Value(liftKey{}) != nil {
		base = t.lifted
	}
	resp, err := base.RoundTrip(sent)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode/100 == 3 {
		// CheckRedirect prevents http.Client from following redirects. But http.Client parses Location first, and fails
		// if it is malformed: the redirect would look like a broken connection.
		resp.Header.Del("Location")
	}
	refuseUpgrade(resp)
	resp.Body = cappedBody{io.LimitReader(resp.Body, maxBody), resp.Body}
	return resp, nil
}

// CloseIdleConnections makes the method of the same name of http.Client work.
func (t *transport) CloseIdleConnections() {
	t.base.CloseIdleConnections()
	t.lifted.CloseIdleConnections()
}

// refuseUpgrade closes the body of a 101. That body is the connection itself, and no context ends a read from it.
func refuseUpgrade(resp *http.Response) {
	if resp.StatusCode == http.StatusSwitchingProtocols {
		dropBody(resp)
	}
}

func dropBody(resp *http.Response) {
	if resp.Body != nil { // http.Client accepts a transport that returns no body
		_ = resp.Body.Close()
	}
	resp.Body = http.NoBody
}

type cappedBody struct {
	io.Reader
	io.Closer
}

// drainTime is the maximum time spent on reading the body of a response.
const drainTime = 250 * time.Millisecond

// Drain reads the response to its end, because only then can the connection be used again. If the body is slow or
// endless, Drain gives up: a new connection is cheaper. Drain returns the first keep bytes.
func Drain(body io.Reader, cancel context.CancelFunc, keep int) []byte {
	stop := time.AfterFunc(drainTime, cancel)
	defer stop.Stop()
	start := make([]byte, keep)
	n, _ := io.ReadFull(body, start)
	_, _ = io.CopyN(io.Discard, body, int64(maxBody+1-n)) // limited here because the user's client may have no limit
	return start[:n]
}
