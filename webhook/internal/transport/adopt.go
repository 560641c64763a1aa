package transport

// The rules for a client that the user has made. They apply to each request, and not to a copy of the transport: a
// transport may be wrapped, and its owner must still be able to close its connections.

import (
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"

	"github.com/rebasejobs/rebase/webhook/internal/guard"
)

// maxRequests is the length of a chain of redirects at which net/http also stops by default.
const maxRequests = 10

// Adopt returns a copy of client whose responses and errors have the same outcomes as those of [New]. Unless client has
// a CheckRedirect, the copy follows only redirects that repeat the POST.
func Adopt(client http.Client) *http.Client {
	if _, ok := client.Transport.(*transport); ok {
		return &client
	}
	if client.CheckRedirect == nil {
		client.CheckRedirect = followOnlyPosts
	}
	client.Transport = &adopted{next: client.Transport, checkRedirect: client.CheckRedirect}
	return &client
}

// followOnlyPosts stops at a 301, 302 or 303, which net/http would follow with a GET without the body.
func followOnlyPosts(next *http.Request, via []*http.Request) error {
	isHTTP := next.URL.Scheme == "http" || next.URL.Scheme == "https"
	if next.Method != http.MethodPost || !isHTTP || len(via) >= maxRequests {
		return http.ErrUseLastResponse
	}
	return nil
}

type adopted struct {
	next          http.RoundTripper // if nil, http.DefaultTransport, which mocks replace at any time
	checkRedirect func(*http.Request, []*http.Request) error
}

func (a *adopted) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := a.send(req)
	if err != nil || resp == nil { // http.Client reports a missing response
		return nil, err
	}
	// Libraries that retry requests have a second client in their transport, which follows redirects by itself.
	if get := firstWithoutBody(req, resp); get != nil && a.checkRedirect(get, []*http.Request{req}) != nil {
		dropBody(resp)
		return &http.Response{StatusCode: get.Response.StatusCode, Body: http.NoBody, Request: req}, nil
	}
	if _, err := req.URL.Parse(resp.Header.Get("Location")); err != nil {
		resp.Header.Del("Location") // http.Client would return an error instead of the redirect
	}
	refuseUpgrade(resp)
	return resp, nil
}

// send requests no compression, and marks the errors of handshakes and tunnels, which often have no type.
func (a *adopted) send(req *http.Request) (*http.Response, error) {
	var handshake atomic.Pointer[error] // a dial can outlast its request
	var connecting atomic.Bool
	req = req.Clone(httptrace.WithClientTrace(req.Context(), &httptrace.ClientTrace{
		GetConn: func(string) { connecting.Store(true) },
		GotConn: func(httptrace.GotConnInfo) { connecting.Store(false) },
		TLSHandshakeDone: func(_ tls.ConnectionState, err error) {
			if err != nil && !isTimeout(err) {
				handshake.Store(&err)
			}
		},
	}))
	if req.Header.Get("Accept-Encoding") == "" {
		req.Header.Set("Accept-Encoding", "identity")
	}
	next := a.next
	if next == nil {
		next = http.DefaultTransport
	}
	resp, err := next.RoundTrip(req)
	if failure := handshake.Load(); failure != nil && errors.Is(err, *failure) {
		return nil, &guard.TLSError{Err: err}
	}
	if err != nil && connecting.Load() && ErrorCode(err) == "protocol" {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	return resp, err
}

// firstWithoutBody returns the first request between req and resp that a redirect has changed to a GET, or nil.
func firstWithoutBody(req *http.Request, resp *http.Response) *http.Request {
	if req.Method != http.MethodPost {
		return nil
	}
	var first *http.Request
	for r := resp.Request; r != nil && r.Response != nil; r = r.Response.Request {
		if r.Method == http.MethodGet {
			first = r
		}
	}
	return first
}
