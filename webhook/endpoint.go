package webhook

// An Endpoint is the input of a customer, so it is validated completely each time it is used. Validate checks the text,
// and the client checks the resolved addresses. Errors and printed forms contain at most the scheme and the host of a
// URL, and no value of a header, because paths, queries and headers may contain tokens.

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode"

	"github.com/rebasejobs/rebase/webhook/internal/guard"
	"github.com/rebasejobs/rebase/webhook/internal/syntax"
)

// An Endpoint is the receiver of deliveries.
type Endpoint struct {
	// URL is an absolute http or https URL without user information.
	URL string
	// Secrets sign each delivery. There must be 1 to 10, newest first. During a rotation there are two.
	Secrets []Secret
	// Header contains headers that are added to each delivery. The headers of the delivery itself
	// (Content-Type, User-Agent, webhook-*, X-Webhook-Delivery, X-Webhook-Attempt) and of the
	// connection (Host, Content-Length …) are not allowed.
	Header http.Header
	// Events are the events that [Dispatcher.Publish] sends to the endpoint, at most 1,000. A name
	// such as "order.paid" matches this event. "order.*" matches all events whose names begin with
	// "order.", such as "order.paid" and "order.item.added", but not "order". "*" matches all events.
	// Upper and lower case are different. If empty, Publish sends none. Send ignores Events.
	Events []string
}

// EndpointError reports which field of an [Endpoint] is invalid, and why. Reason contains no path, query or header
// value.
type EndpointError struct {
	Field  string // "URL", "Secrets", "Header" or "Events"; PGStore.Put also returns "ID"
	Reason string
}

func (e *EndpointError) Error() string { return "webhook: endpoint: " + e.Field + ": " + e.Reason }

// Validate returns a [*EndpointError] for the first invalid field, or nil. It does no I/O: the client checks whether
// the host is public when it connects.
func (e Endpoint) Validate() error {
	if _, err := e.validURL(); err != nil {
		return err
	}
	return checkEvents(e.Events)
}

// validURL validates the fields that a request needs, and returns the URL to request.
func (e Endpoint) validURL() (*url.URL, error) {
	u, err := parseURL(e.URL)
	if err != nil {
		return nil, err
	}
	if reason := badSecrets(e.Secrets); reason != "" {
		return nil, &EndpointError{Field: "Secrets", Reason: reason}
	}
	if reason := syntax.BadHeader(e.Header, reserved); reason != "" {
		return nil, &EndpointError{Field: "Header", Reason: reason}
	}
	return u, nil
}

// checkEvents returns a [*EndpointError] for the first invalid pattern, or nil.
func checkEvents(patterns []string) error {
	if reason := syntax.BadPatterns(patterns); reason != "" {
		return &EndpointError{Field: "Events", Reason: reason}
	}
	return nil
}

// reserved are the headers that a delivery or its connection sets. A custom value could forge a signature, or make two
// parsers disagree on where the request ends. net/http silently drops some of them, which would also surprise the user.
var reserved = []string{
	HeaderID, HeaderTimestamp, HeaderSignature, HeaderDelivery, HeaderAttempt, "Content-Type", "User-Agent",
	"Host", "Content-Length", "Transfer-Encoding", "Connection",
	"Keep-Alive", "Proxy-Connection", "TE", "Trailer", "Upgrade", "Expect",
}

// String returns the scheme and the host. It omits the path and the query, because they may contain tokens. fmt does
// not call String for unexported fields, so do not print a struct that has an Endpoint in such a field.
func (e Endpoint) String() string {
	u, err := url.Parse(e.URL)
	if err != nil || u.Host == "" {
		return "webhook.Endpoint(***)"
	}
	return "webhook.Endpoint(" + u.Scheme + "://" + u.Host + "/***)"
}

// GoString returns the same text as [Endpoint.String].
func (e Endpoint) GoString() string { return e.String() }

// Format writes the text of [Endpoint.String] for every verb.
func (e Endpoint) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, e.String()) }

// LogValue returns the text of [Endpoint.String].
func (e Endpoint) LogValue() slog.Value { return slog.StringValue(e.String()) }

// MarshalText returns the text of [Endpoint.String], for encoding/json and other encoders. A log handler for JSON does
// not call LogValue for an Endpoint inside a slice, a map or a struct. To store an endpoint, store its fields, as
// [PGStore] does.
func (e Endpoint) MarshalText() ([]byte, error) { return []byte(e.String()), nil }

// clone returns a copy that shares no secrets, headers and events with e.
func (e Endpoint) clone() Endpoint {
	e.Secrets = slices.Clone(e.Secrets)
	e.Events = slices.Clone(e.Events)
	e.Header = e.Header.Clone()
	return e
}

// trimURL removes white space and invisible characters around a pasted URL.
func trimURL(text string) string {
	return strings.TrimFunc(text, func(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) })
}

// parseURL returns the URL to request, or a *EndpointError.
func parseURL(text string) (*url.URL, error) {
	if text != trimURL(text) {
		return nil, &EndpointError{Field: "URL", Reason: "begins or ends with white space"}
	}
	u, err := url.Parse(text)
	if err != nil {
		// url.Parse quotes its input in the error.
		return nil, &EndpointError{Field: "URL", Reason: "is not a URL"}
	}
	return requestURL(u)
}

// requestURL returns a copy of u that can be requested, or a *EndpointError. The client calls it again, because a
// request may contain a URL that was never validated.
func requestURL(u *url.URL) (*url.URL, error) {
	requested, reason := guard.RequestURL(u)
	if reason != "" {
		return nil, &EndpointError{Field: "URL", Reason: reason}
	}
	return requested, nil
}
