package guard

// Connecting. A name is resolved once, and the rules apply to all its addresses. A name with one
// forbidden address is refused as a whole, because mixing a public and a private address is how
// DNS rebinding begins. Only the checked addresses are dialled, as literals, so there is no second
// look-up that could return something else. Rules.Control also checks each socket.
//
// A net.Dialer opens each connection. It cannot choose between the checked addresses, because it accepts only a host
// name, which it would resolve again.

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"time"
)

const (
	// maxAddresses is the number of addresses of a host that are tried. Without this limit,
	// a name with a thousand addresses would turn the client into a port scanner.
	maxAddresses = 8
	// nextAddressDelay is the time after which the next address is tried in parallel. net.Dialer uses the same value.
	nextAddressDelay = 300 * time.Millisecond
)

// LookupError and TLSError mark the origin of an error. The types of the original errors do not show it: a resolver may
// return any error, and crypto/tls mostly returns plain strings.
type (
	LookupError struct{ err error }
	TLSError    struct{ Err error }
)

func (e *LookupError) Error() string { return "webhook: look-up: " + e.err.Error() }
func (e *LookupError) Unwrap() error { return e.err }
func (e *TLSError) Error() string    { return "webhook: TLS: " + e.Err.Error() }
func (e *TLSError) Unwrap() error    { return e.Err }

// A Dialer connects to hosts whose addresses are allowed. [NewDialer] returns one.
type Dialer struct {
	rules   Rules
	lookup  func(ctx context.Context, network, host string) ([]netip.Addr, error)
	tls     *tls.Config // never nil, cloned for each connection
	timeout time.Duration
	// Open connects to an address that was checked. It is the DialContext of a net.Dialer whose ControlContext checks
	// the socket's address again. Only tests replace it.
	Open func(ctx context.Context, network, address string) (net.Conn, error)
}

// NewDialer returns a Dialer. lookup returns all addresses of a host, like the LookupNetIP of a net.Resolver. If config
// is nil, the defaults of crypto/tls apply. timeout limits the connections of requests that have no deadline.
func NewDialer(rules Rules, lookup func(ctx context.Context, network, host string) ([]netip.Addr, error), config *tls.Config, timeout time.Duration) *Dialer {
	d := &Dialer{rules: rules, lookup: lookup, tls: config.Clone(), timeout: timeout}
	if d.tls == nil {
		d.tls = &tls.Config{}
	}
	d.tls.NextProtos = []string{"http/1.1"}
	d.Open = (&net.Dialer{ControlContext: rules.Control}).DialContext
	return d
}

// deadlineKey is the context key of a request's deadline. net/http dials with a context that keeps the values of the
// request's context, but not its deadline.
type deadlineKey struct{}

// WithDeadline returns a context for a request. A [Dialer] that connects for this request ends at the deadline of ctx.
func WithDeadline(ctx context.Context) context.Context {
	if deadline, ok := ctx.Deadline(); ok {
		return context.WithValue(ctx, deadlineKey{}, deadline)
	}
	return ctx
}

func (d *Dialer) limit(ctx context.Context) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Value(deadlineKey{}).(time.Time); ok {
		return context.WithDeadline(ctx, deadline)
	}
	return context.WithTimeout(ctx, d.timeout)
}

// DialContext implements the DialContext of an http.Transport.
func (d *Dialer) DialContext(ctx context.Context, _, hostport string) (net.Conn, error) {
	ctx, cancel := d.limit(ctx)
	defer cancel()
	return d.connect(ctx, hostport)
}

// DialTLSContext implements the DialTLSContext of an http.Transport. It makes the handshake itself, so that errors of
// the handshake can be distinguished from others.
func (d *Dialer) DialTLSContext(ctx context.Context, _, hostport string) (net.Conn, error) {
	ctx, cancel := d.limit(ctx)
	defer cancel()
	raw, err := d.connect(ctx, hostport)
	if err != nil {
		return nil, err
	}
	config := d.tls.Clone()
	if config.ServerName == "" {
		// connect has already split hostport, so this cannot fail.
		config.ServerName, _, _ = net.SplitHostPort(hostport)
	}
	conn := tls.Client(raw, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		return nil, &TLSError{err}
	}
	return conn, nil
}

func (d *Dialer) connect(ctx context.Context, hostport string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(hostport)
	if err != nil {
		return nil, err
	}
	addrs, err := d.resolve(ctx, host)
	if err != nil {
		return nil, err
	}
	addrs = alternate(addrs)
	return d.race(ctx, addrs[:min(len(addrs), maxAddresses)], port)
}

// alternate orders addresses so that IPv4 and IPv6 alternate, beginning with the family of the first address. Otherwise
// many dead addresses of one family would prevent the other family from being tried.
func alternate(addrs []netip.Addr) []netip.Addr {
	var next, other []netip.Addr
	for _, addr := range addrs {
		if addr.Is4() == addrs[0].Is4() {
			next = append(next, addr)
		} else {
			other = append(other, addr)
		}
	}
	ordered := make([]netip.Addr, 0, len(addrs))
	for len(next)+len(other) > 0 {
		if len(next) > 0 {
			ordered = append(ordered, next[0])
			next = next[1:]
		}
		next, other = other, next
	}
	return ordered
}

// race returns the first connection that succeeds or, if all fail, the first error (RFC 8305). It tries the next
// address when an attempt has failed, or has taken longer than nextAddressDelay.
func (d *Dialer) race(ctx context.Context, addrs []netip.Addr, port string) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // stops the other attempts
	results := make(chan opened)
	next := time.NewTimer(0)
	defer next.Stop()
	var first error
	for begun, failed := 0, 0; failed < len(addrs); {
		select {
		case <-next.C:
			if begun < len(addrs) {
				go d.try(ctx, net.JoinHostPort(addrs[begun].String(), port), results)
				begun++
				next.Reset(nextAddressDelay)
			}
		case r := <-results:
			if r.err == nil {
				return r.conn, nil
			}
			failed++
			first = cmp.Or(first, r.err)
			next.Reset(0)
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return nil, first
}

type opened struct {
	conn net.Conn
	err  error
}

// try closes the connection if race has ended: no other code has a reference to it.
func (d *Dialer) try(ctx context.Context, address string, results chan<- opened) {
	conn, err := d.Open(ctx, "tcp", address)
	select {
	case results <- opened{conn, err}:
	case <-ctx.Done():
		if err == nil {
			_ = conn.Close()
		}
	}
}

// resolve returns the addresses of host, of which there is at least one. The rules allow all of them. netip cannot
// parse spellings such as 0x7f.1. If the resolver accepts them, its result is checked like any other.
func (d *Dialer) resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	var addrs []netip.Addr
	if literal, err := netip.ParseAddr(host); err == nil {
		addrs = []netip.Addr{literal}
	} else if addrs, err = d.lookup(ctx, "ip", host); err != nil {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		return nil, &LookupError{err}
	}
	if len(addrs) == 0 {
		return nil, &LookupError{&net.DNSError{Err: "no addresses", Name: host, IsNotFound: true}}
	}
	checked := make([]netip.Addr, len(addrs))
	for i, addr := range addrs {
		if err := d.rules.Check(addr); err != nil {
			return nil, err
		}
		checked[i] = addr.Unmap()
	}
	return checked, nil
}
