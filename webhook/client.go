package webhook

// All deliveries share this client. The invariant: no endpoint can make a request exceed its deadline, use more than a
// fixed amount of memory, or reach an address that the guard did not allow. The connection pool belongs to the client
// and is keyed by host, so the limits on connections hold only if the client is shared.

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/webhook/internal/guard"
	"github.com/rebasejobs/rebase/webhook/internal/transport"
)

// The Standard Webhooks specification recommends 15 to 30 s.
const defaultTimeout = 20 * time.Second

// Resolver resolves host names. [*net.Resolver] implements it.
type Resolver interface {
	// LookupNetIP returns all addresses of host. The network is always "ip".
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
}

// BlockedError reports that an address must not be contacted. Its text contains the kind of the address, but not the
// address itself: the endpoint's owner may read the text, and would learn the addresses of names in your network.
type BlockedError struct {
	Kind string     // "loopback", "private", "link-local", …
	Addr netip.Addr // for the operator
}

func (e *BlockedError) Error() string { return "webhook: blocked: " + e.Kind }

// ClientOptions are the options of NewClient. A nil pointer and zero fields select the defaults.
type ClientOptions struct {
	// Timeout is the deadline of a whole request: the wait for a free connection, the look-up, the
	// connection, the response and its body. If zero, 20 s. NewClient panics if it is negative. A
	// Dispatcher replaces it with its own timeout.
	Timeout time.Duration
	// MaxConnsPerHost is the maximum number of connections to a host, and therefore of simultaneous
	// requests to it. Further requests wait until their deadline. If negative, there is no limit. If
	// zero, the limit is 8, but it does not apply to the requests of a Dispatcher. With an explicit
	// limit, dead endpoints can delay other endpoints at the same host.
	MaxConnsPerHost int
	// Allow lists prefixes of addresses that may be contacted although they are not public, for tests
	// or for endpoints in your own network. NewClient logs them once. It panics on an invalid prefix.
	Allow []netip.Prefix
	// NAT64 lists the prefixes of your network's address translators (RFC 6052), in addition to
	// 64:ff9b::/96. An address with such a prefix contains an IPv4 address, which must be public. If a
	// prefix is missing here, its addresses are checked like any other IPv6 address, and may lead to
	// private IPv4 hosts. NewClient panics on a prefix that RFC 6052 does not allow.
	NAT64 []netip.Prefix
	// Resolver resolves host names. If nil, net.DefaultResolver.
	Resolver Resolver
	// TLS is the configuration for https, for example with the root certificates of a private
	// authority. NewClient copies it. If nil, the defaults of crypto/tls.
	TLS *tls.Config
	// Logger receives the warning about Allow. If nil, slog.Default().
	Logger *slog.Logger
}

// NewClient returns an HTTP client for untrusted URLs. It connects only to public addresses, uses no proxy and follows
// no redirects. It reads at most 64 KiB of headers and 64 KiB of body. A longer body is cut without an error.
//
// Share one client between all deliveries, and call CloseIdleConnections when you no longer need it. Its errors contain
// the URL, which may be secret, so pass them to [Outcome] before you log them.
func NewClient(opts *ClientOptions) *http.Client {
	// If an endpoint sends bytes after its response, net/http quotes the first of them in the standard log. That
	// message cannot be turned off.
	o := ClientOptions{}
	if opts != nil {
		o = *opts
	}
	if o.Timeout < 0 {
		panic(fmt.Sprintf("webhook: ClientOptions.Timeout %v is negative", o.Timeout))
	}
	if reason := bridge.CheckUnit(o.Timeout); reason != "" {
		panic("webhook: ClientOptions.Timeout " + reason)
	}
	return clientWith(newDialer(o), o)
}

// clientWith returns a client that connects with d.
func clientWith(d *guard.Dialer, o ClientOptions) *http.Client {
	return &http.Client{
		Timeout:       cmp.Or(o.Timeout, defaultTimeout),
		Transport:     transport.New(d, o.MaxConnsPerHost, requestURL),
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// newDialer panics on prefixes that could never match, and logs the prefixes of Allow.
func newDialer(o ClientOptions) *guard.Dialer {
	rules := guard.NewRules(o.Allow, o.NAT64, func(kind string, addr netip.Addr) error { return &BlockedError{Kind: kind, Addr: addr} })
	if len(rules.Allow) > 0 {
		cmp.Or(o.Logger, slog.Default()).Warn("webhook: the guard lets through addresses that are not public", "prefixes", slices.Clone(rules.Allow))
	}
	resolver := cmp.Or[Resolver](o.Resolver, net.DefaultResolver)
	return guard.NewDialer(rules, resolver.LookupNetIP, o.TLS, defaultTimeout)
}
