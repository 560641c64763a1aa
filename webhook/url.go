package webhook

// The conversion of the text that a customer pasted to the URL that is requested. No error contains a path or a query,
// because both may contain tokens.

import (
	"net/url"
	"strings"
	"unicode"

	"github.com/rebasejobs/rebase/webhook/internal/guard"
)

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
