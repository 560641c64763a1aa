package webhook

// A Secret is the key that signs an endpoint's deliveries. The invariant: only Reveal returns the key. Printing,
// logging and encoding a Secret produce ***. The bytes are behind two pointers, because fmt does not call methods of
// unexported fields: it follows one pointer, but not a second one. A Secret inside a struct's unexported field is
// therefore printed as an address. The zero Secret has no key. It never signs and never verifies.

import (
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"fmt"
	"io"
	"log/slog"
	"strings"
)

const (
	secretPrefix = "whsec_"
	// These are the limits of the Standard Webhooks scheme. A key of less than 192 bits could be guessed, and
	// HMAC-SHA256 replaces a key of more than 64 bytes by its hash.
	minSecret = 24
	maxSecret = 64
	masked    = "***"
)

// Secret is a signing key of 24 to 64 bytes. Its text is "whsec_", followed by the key in base64. [ParseSecret] and
// [NewSecret] return one. Every way to print a Secret writes ***. [Secret.Reveal] returns the text. Compare secrets
// with [Secret.Equal], because == does not compile.
type Secret struct {
	_   [0]func() // forbids ==, which would compare pointers and leak timing
	key **secretKey
}

type secretKey struct{ bytes []byte }

func secretFrom(key []byte) Secret {
	inner := &secretKey{key}
	return Secret{key: &inner}
}

// SecretError reports why a text is not a valid secret. It never contains the text.
type SecretError struct {
	Reason string
}

func (e *SecretError) Error() string { return "webhook: secret " + e.Reason }

// ParseSecret parses "whsec_", followed by 24 to 64 bytes in padded standard base64. It ignores white space around the
// text, such as the line break at the end of a file. The error is a [*SecretError].
func ParseSecret(text string) (Secret, error) {
	text = strings.TrimSpace(text)
	if text == "" {
		return Secret{}, &SecretError{Reason: "is empty"}
	}
	encoded, ok := strings.CutPrefix(text, secretPrefix)
	if !ok {
		return Secret{}, &SecretError{Reason: "does not begin with " + secretPrefix}
	}
	// encoding/base64 skips line breaks, so two lines of a file could become one secret.
	if strings.ContainsAny(encoded, "\r\n") {
		return Secret{}, &SecretError{Reason: "contains a line break"}
	}
	key, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		// The decoder's error is omitted, because it contains an offset, which reveals something about the text.
		return Secret{}, &SecretError{Reason: "is not base64 after " + secretPrefix}
	}
	if len(key) < minSecret || len(key) > maxSecret {
		return Secret{}, &SecretError{Reason: fmt.Sprintf("has %d bytes, not %d to %d", len(key), minSecret, maxSecret)}
	}
	return secretFrom(key), nil
}

// NewSecret returns a random secret of 32 bytes. Show the text that [Secret.Reveal] returns to the receiver, and store
// it.
func NewSecret() Secret {
	key := make([]byte, 32)
	// Read always fills the slice, or ends the process.
	_, _ = rand.Read(key)
	return secretFrom(key)
}

// Reveal returns the text of the secret, so that you can store it or show it to its owner. It returns "" for the zero
// Secret. Never log the text.
func (s Secret) Reveal() string {
	if s.IsZero() {
		return ""
	}
	return secretPrefix + base64.StdEncoding.EncodeToString(s.bytes())
}

// IsZero reports whether s has no key.
func (s Secret) IsZero() bool { return s.key == nil }

// bytes returns the key. It panics if s is the zero Secret.
func (s Secret) bytes() []byte { return (*s.key).bytes }

// Equal reports whether both secrets have the same key. It takes constant time.
func (s Secret) Equal(other Secret) bool {
	if s.IsZero() || other.IsZero() {
		return s.IsZero() && other.IsZero()
	}
	return subtle.ConstantTimeCompare(s.bytes(), other.bytes()) == 1
}

// String returns ***.
func (s Secret) String() string { return masked }

// GoString returns ***.
func (s Secret) GoString() string { return masked }

// Format writes *** for every verb, because fmt does not call String for %x and %d.
func (s Secret) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, masked) }

// LogValue returns ***.
func (s Secret) LogValue() slog.Value { return slog.StringValue(masked) }

// MarshalText returns ***, for encoding/json and other encoders, so that a Secret is not stored by accident. To store
// it, use [Secret.Reveal].
func (s Secret) MarshalText() ([]byte, error) { return []byte(masked), nil }

// UnmarshalText parses text like [ParseSecret], for configuration files.
func (s *Secret) UnmarshalText(text []byte) error {
	parsed, err := ParseSecret(string(text))
	if err != nil {
		return err
	}
	*s = parsed
	return nil
}
