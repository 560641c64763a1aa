package guard

// The conversion of a customer's URL to the URL that is requested. A URL that could never be requested is rejected. No
// reason contains a path or a query, because both may contain tokens.

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"unicode"
)

// RequestURL returns a copy of u that can be requested. If no request can use u, it returns nil and the reason.
func RequestURL(u *url.URL) (requested *url.URL, reason string) {
	name := asciiName(u.Hostname())
	port, err := strconv.Atoi(u.Port())
	validPort := err == nil && port >= 1 && port <= 65535
	switch {
	case u.Scheme == "":
		reason = "has no scheme"
	case u.Scheme != "http" && u.Scheme != "https":
		reason = "scheme " + shortScheme(u.Scheme) + " is not http or https"
	case u.User != nil:
		// This case comes before the checks of the host, because a password that contains an @ could change the host.
		reason = "has user information; use a header"
	case u.Opaque != "" || u.Hostname() == "":
		reason = "has no host"
	case strings.Contains(u.Hostname(), "%"):
		reason = "host has a zone"
	case !isName(name):
		reason = fmt.Sprintf("host %.40q is not a name", u.Hostname())
	case u.Port() != "" && !validPort:
		reason = "port is not 1 to 65535"
	}
	if reason != "" {
		return nil, reason
	}
	to := *u
	to.Host = strings.Replace(u.Host, u.Hostname(), name, 1)
	// net/http escapes a path, but not a query.
	to.RawQuery = strings.ReplaceAll(u.RawQuery, " ", "%20")
	return &to, ""
}

// shortScheme returns a wrong scheme for an error. It omits a long one, which may be a token that was pasted into the
// wrong field.
func shortScheme(s string) string {
	if len(s) > 12 {
		return "(not shown)"
	}
	return strconv.Quote(s)
}

// isName reports whether host can be resolved, or is an address. url.Parse also accepts characters that no host name
// contains.
func isName(host string) bool {
	return isASCII(host) && !strings.ContainsAny(host, `!$&'()*+,;=<>"`) && !strings.Contains(host, "..")
}

func isASCII(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r > unicode.MaxASCII })
}

// asciiName converts a host's name in another script to the one that is looked up (IDNA), or returns
// it unchanged if it has none. net/http connects to the converted name, but converts the Host header
// in a different way, so that the two can differ. It does not export either conversion. Therefore
// asciiName requests the host from a transport that reports the name and does not connect.
func asciiName(host string) string {
	if isASCII(host) {
		return host
	}
	name := host
	t := &http.Transport{DialContext: func(_ context.Context, _, address string) (net.Conn, error) {
		if converted, _, err := net.SplitHostPort(address); err == nil {
			name = converted
		}
		return nil, errors.New("webhook: not a connection")
	}}
	_, _ = t.RoundTrip(&http.Request{URL: &url.URL{Scheme: "http", Host: host}, Header: http.Header{}})
	return name
}
