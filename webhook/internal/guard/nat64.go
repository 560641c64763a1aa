package guard

// Addresses that contain an IPv4 address (RFC 6052). In a network with DNS64, an IPv4 host has such an IPv6 address,
// and a translator (NAT64) forwards connections to the IPv4 address. Therefore the IPv4 address must be public.

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
)

// wellKnownNAT64 is the prefix that most translators use.
var wellKnownNAT64 = netip.MustParsePrefix("64:ff9b::/96")

// newNAT64 returns the prefixes and the well-known one. It panics on a prefix that RFC 6052 does not allow, because the
// position of the IPv4 address depends on the prefix's length.
func newNAT64(own []netip.Prefix) []netip.Prefix {
	all := []netip.Prefix{wellKnownNAT64}
	for _, p := range own {
		if !p.Addr().Is6() || p.Addr().Is4In6() || !slices.Contains([]int{32, 40, 48, 56, 64, 96}, p.Bits()) {
			panic(fmt.Sprintf("webhook: ClientOptions.NAT64: %v is not an IPv6 prefix of 32, 40, 48, 56, 64 or 96 bits", p))
		}
		all = append(all, p.Masked())
	}
	return all
}

// translatedKind returns why the IPv4 address inside addr is denied, or "" if it is public. ok
// reports whether addr has one of the prefixes. If it has several, the address is checked in each.
func translatedKind(addr netip.Addr, prefixes []netip.Prefix) (kind string, ok bool) {
	for _, p := range prefixes {
		if p.Contains(addr) {
			kind = cmp.Or(kind, embeddedKind(addr.As16(), p.Bits()))
			ok = true
		}
	}
	return kind, ok
}

// embeddedKind returns why the IPv4 address directly after the prefix is denied, or "" if it is public. Byte 8 is not
// part of the address and must be zero, unless the prefix includes it.
func embeddedKind(b [16]byte, bits int) string {
	if bits == 96 {
		return deniedKind(netip.AddrFrom4([4]byte(b[12:])))
	}
	if b[8] != 0 {
		return "NAT64"
	}
	rest := slices.Delete(b[:], 8, 9)
	return deniedKind(netip.AddrFrom4([4]byte(rest[bits/8:])))
}
