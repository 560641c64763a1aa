// Package guard decides which hosts a client may contact, and connects to them. The hosts come from customers, so a URL
// may lead into a private network.
//
// RequestURL checks the text of a URL. A Dialer resolves the URL's host once, checks all addresses with its Rules, and
// connects only to checked addresses. The Rules also check the address of each socket.
package guard

// This file contains the rules for addresses. They do no I/O. The invariant: an address is allowed only if it is
// globally routable unicast, or if Rules.Allow contains it. The predicates of the standard library (IsPrivate,
// IsLoopback …) do not detect 0.1.2.3, 100.64.0.1, 198.18.0.1, NAT64, 6to4 and others. Therefore the lists are written
// out here. IPv4 addresses are denied if they are in a list. IPv6 addresses are denied if they are outside 2000::/3, or
// in a list.

import (
	"context"
	"fmt"
	"net/netip"
	"syscall"
)

type rule struct {
	prefix netip.Prefix
	kind   string
}

// An address has the kind of the first rule that contains it.
var (
	denied4 = []rule{
		{netip.MustParsePrefix("0.0.0.0/8"), "this network"},
		{netip.MustParsePrefix("10.0.0.0/8"), "private"},
		{netip.MustParsePrefix("100.64.0.0/10"), "carrier NAT"},
		{netip.MustParsePrefix("127.0.0.0/8"), "loopback"},
		// This address is public, but in Azure it leads to the host's agent and its metadata.
		{netip.MustParsePrefix("168.63.129.16/32"), "cloud metadata"},
		{netip.MustParsePrefix("169.254.0.0/16"), "link-local"},
		{netip.MustParsePrefix("172.16.0.0/12"), "private"},
		{netip.MustParsePrefix("192.0.0.0/24"), "protocol assignment"},
		{netip.MustParsePrefix("192.0.2.0/24"), "documentation"},
		{netip.MustParsePrefix("192.31.196.0/24"), "AS112"},
		{netip.MustParsePrefix("192.52.193.0/24"), "multicast relay"},
		{netip.MustParsePrefix("192.88.99.0/24"), "6to4 relay"},
		{netip.MustParsePrefix("192.168.0.0/16"), "private"},
		{netip.MustParsePrefix("192.175.48.0/24"), "AS112"},
		{netip.MustParsePrefix("198.18.0.0/15"), "benchmarking"},
		{netip.MustParsePrefix("198.51.100.0/24"), "documentation"},
		{netip.MustParsePrefix("203.0.113.0/24"), "documentation"},
		{netip.MustParsePrefix("224.0.0.0/4"), "multicast"},
		{netip.MustParsePrefix("255.255.255.255/32"), "broadcast"},
		{netip.MustParsePrefix("240.0.0.0/4"), "reserved"},
	}
	denied6 = []rule{
		{netip.MustParsePrefix("2001::/32"), "Teredo"},
		{netip.MustParsePrefix("2001::/23"), "protocol assignment"},
		{netip.MustParsePrefix("2001:db8::/32"), "documentation"},
		{netip.MustParsePrefix("2002::/16"), "6to4"},
		{netip.MustParsePrefix("2620:4f:8000::/48"), "AS112"},
		{netip.MustParsePrefix("3fff::/20"), "documentation"},
	}
	global6 = netip.MustParsePrefix("2000::/3")
	// outside6 only provides the kinds of addresses outside global6. All of them are denied.
	outside6 = []rule{
		{netip.MustParsePrefix("::1/128"), "loopback"},
		{netip.MustParsePrefix("::/128"), "unspecified"},
		{netip.MustParsePrefix("::/96"), "IPv4-compatible"},
		{netip.MustParsePrefix("64:ff9b:1::/48"), "NAT64"},
		{netip.MustParsePrefix("fc00::/7"), "private"},
		{netip.MustParsePrefix("fe80::/10"), "link-local"},
		{netip.MustParsePrefix("fec0::/10"), "site-local"},
		{netip.MustParsePrefix("ff00::/8"), "multicast"},
		{netip.MustParsePrefix("::/0"), "reserved"},
	}
)

// Rules decide whether an address may be contacted. [NewRules] returns them.
type Rules struct {
	Allow   []netip.Prefix // these addresses are allowed although they are not public
	nat64   []netip.Prefix // prefixes of addresses that contain an IPv4 address
	blocked func(kind string, addr netip.Addr) error
}

// NewRules returns the rules for the options Allow and NAT64 of a client. It panics on prefixes that could never match.
// blocked returns the error for an address that must not be contacted. Its kind is "loopback", "private" or similar.
// addr is the zero Addr if there is no address.
func NewRules(allow, nat64 []netip.Prefix, blocked func(kind string, addr netip.Addr) error) Rules {
	r := Rules{nat64: newNAT64(nat64), blocked: blocked}
	for _, p := range allow {
		if !p.IsValid() {
			panic("webhook: ClientOptions.Allow holds an invalid prefix")
		}
		// Check unmaps addresses before it compares them, so the prefixes must also be unmapped.
		if p.Addr().Is4In6() {
			if p.Bits() < 96 {
				panic(fmt.Sprintf("webhook: ClientOptions.Allow: prefix %v spans more than the IPv4-mapped addresses", p))
			}
			p = netip.PrefixFrom(p.Addr().Unmap(), p.Bits()-96)
		}
		r.Allow = append(r.Allow, p.Masked())
	}
	return r
}

// Check returns nil if addr may be contacted, and otherwise the error of the function that [NewRules] received.
func (r Rules) Check(addr netip.Addr) error {
	if !addr.IsValid() {
		return r.blocked("no address", netip.Addr{})
	}
	if addr.Zone() != "" {
		return r.blocked("zone", addr)
	}
	// The kernel treats ::ffff:127.0.0.1 as the IPv4 address.
	addr = addr.Unmap()
	for _, p := range r.Allow {
		if p.Contains(addr) {
			return nil
		}
	}
	kind, translated := translatedKind(addr, r.nat64)
	if !translated {
		kind = deniedKind(addr)
	}
	if kind != "" {
		return r.blocked(kind, addr)
	}
	return nil
}

func deniedKind(addr netip.Addr) string {
	rules := denied4
	if addr.Is6() {
		rules = denied6
		if !global6.Contains(addr) {
			rules = outside6
		}
	}
	for _, r := range rules {
		if r.prefix.Contains(addr) {
			return r.kind
		}
	}
	return ""
}

// Control implements the ControlContext of a net.Dialer. It checks the address to which the socket is about to connect.
// This address can no longer change.
func (r Rules) Control(_ context.Context, network, address string, _ syscall.RawConn) error {
	if network != "tcp4" && network != "tcp6" {
		return r.blocked("not TCP", netip.Addr{})
	}
	ap, err := netip.ParseAddrPort(address)
	if err != nil {
		return r.blocked("no address", netip.Addr{})
	}
	return r.Check(ap.Addr())
}
