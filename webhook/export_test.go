package webhook

// Internals for the tests: clients with other connections, and the defaults of a dispatcher.

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
)

// DialFunc has the signature of net.Dialer's DialContext.
type DialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// NewClientWithDial is like NewClient, but the client opens its connections with the function that wrap returns for the
// original one.
func NewClientWithDial(o ClientOptions, wrap func(DialFunc) DialFunc) *http.Client {
	d := newDialer(o)
	d.Open = wrap(d.Open)
	return clientWith(d, o)
}

// OwnClient returns a client like that of a dispatcher, which may also contact the given prefixes.
func OwnClient(allow ...netip.Prefix) *http.Client {
	c := (&Options{}).clientOptions()
	c.Allow, c.Logger = allow, slog.New(slog.DiscardHandler)
	return NewClient(c)
}

// Options returns the options with the defaults that New has set.
func (d *Dispatcher) Options() Options { return d.opts }

// OwnClientOptions returns the options of the client that a dispatcher makes.
func OwnClientOptions() ClientOptions { return *(&Options{}).clientOptions() }

// SubscribersSQL is for the test of its plan.
const SubscribersSQL = subscribersSQL
