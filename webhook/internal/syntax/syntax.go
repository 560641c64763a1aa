// Package syntax checks third-party text: the ids of endpoints and deliveries, the names and patterns of events, and
// headers.
//
// A function whose name begins with Bad returns the reason why a text is invalid, or "". Package webhook puts the
// reason into one of its errors. A reason is safe to store: it is short, valid UTF-8, and never contains the value of a
// header.
package syntax

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"
)

// BadName returns why a text cannot be the id of an endpoint, or "". The id is the lane of the endpoint's jobs. An id
// that the queue rejects as a lane must also be rejected here: otherwise the endpoint could be stored, but no delivery
// could be sent to it. The names of events follow the same rules.
func BadName(text string) string {
	switch {
	case text == "" || len(text) > 255:
		return fmt.Sprintf("has %d bytes, not 1 to 255", len(text))
	case !utf8.ValidString(text):
		return "is not UTF-8"
	case strings.ContainsFunc(text, func(r rune) bool { return IsControl(r) || r == '\t' }):
		return "contains a control character"
	}
	return ""
}

// maxID limits the size of the ids that a receiver must store. The ids of a Dispatcher have about 30 bytes.
const maxID = 255

// BadDeliveryID returns why an id is invalid, or "". Sign and Verify both use it, so that Sign never accepts an id that
// Verify rejects.
func BadDeliveryID(id string) string {
	if id == "" {
		return "is empty"
	}
	if len(id) > maxID {
		return fmt.Sprintf("has more than %d bytes", maxID)
	}
	for i := range len(id) {
		if c := id[i]; c == '.' || c <= ' ' || c >= 0x7f {
			return fmt.Sprintf("contains %q", c)
		}
	}
	return ""
}

// BadHeader returns why a header is invalid, or "". reserved contains the names that are not allowed.
// BadHeader checks the names in sorted order, so that the same header always causes the same error.
func BadHeader(header http.Header, reserved []string) string {
	for _, name := range slices.Sorted(maps.Keys(header)) {
		if name == "" || strings.ContainsFunc(name, notToken) {
			return "name " + Quote(name) + " is not a token"
		}
		// The map may contain any spelling, but net/http sends the canonical one.
		if slices.ContainsFunc(reserved, func(r string) bool { return strings.EqualFold(r, name) }) {
			return "name " + Quote(name) + " is reserved"
		}
		for _, value := range header[name] {
			if i := strings.IndexFunc(value, IsControl); i >= 0 {
				return fmt.Sprintf("value of %s contains the control character %q", Quote(name), value[i])
			}
		}
	}
	return ""
}

// notToken reports whether RFC 9110 forbids the character in the name of a header.
func notToken(r rune) bool {
	switch {
	case 'a' <= r && r <= 'z', 'A' <= r && r <= 'Z', '0' <= r && r <= '9':
		return false
	}
	return !strings.ContainsRune("!#$%&'*+-.^_`|~", r)
}

// IsControl reports whether r is a control character such as CR, LF or NUL. A tab does not count, because header values
// may contain it.
func IsControl(r rune) bool {
	if r == '\t' {
		return false
	}
	return r < ' ' || r == 0x7f
}

// Quote prepares third-party text for an error. The result has no control characters and no invalid UTF-8. It contains
// at most 40 characters of s, because errors are stored in a column.
func Quote(s string) string { return fmt.Sprintf("%.40q", s) }
