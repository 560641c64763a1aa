package webhook

// Verification of a delivery. Headers are checked first, because they are small and the body may be large, then the
// timestamp, then the signatures. Each signature is compared with each secret without an early exit, so that the timing
// does not reveal which of them matched. The comparison uses the encoded text, so a signature has only one valid
// spelling.

import (
	"cmp"
	"crypto/subtle"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/webhook/internal/syntax"
)

// These are the reasons for which a [Verifier] rejects a delivery. Compare them with errors.Is. [*VerifyError] contains
// the details.
var (
	ErrMissingHeader = errors.New("missing")
	ErrBadHeader     = errors.New("malformed")
	ErrTooOld        = errors.New("too old")
	ErrTooNew        = errors.New("too far in the future")
	ErrSignature     = errors.New("no signature matches")
	ErrBodyTooLarge  = errors.New("too large")
	ErrBodyRead      = errors.New("can't be read")
	// ErrNoSecret reports a mistake in the receiver's configuration. A Verifier without secrets, or with a zero Secret
	// in its list, rejects all deliveries.
	ErrNoSecret = errors.New("verifier has no usable secret")
)

const (
	defaultTolerance = 5 * time.Minute
	// maxTimestamp is the maximum number of digits. It is sufficient until the year 33658.
	maxTimestamp = 12
)

// VerifyError reports why a delivery was rejected. Err is one of the reasons, such as ErrSignature, and Unwrap returns
// it.
type VerifyError struct {
	Field  string // a header's name, "body" or "secrets"
	Detail string // further details; may be ""
	Err    error
}

func (e *VerifyError) Error() string {
	text := "webhook: verify: " + e.Field + ": " + e.Err.Error()
	if e.Detail != "" {
		text += ": " + e.Detail
	}
	return text
}

func (e *VerifyError) Unwrap() error { return e.Err }

// Verified contains the signed parts of a delivery. X-Webhook-Attempt and X-Webhook-Delivery are missing because they
// are not signed.
type Verified struct {
	ID        string    // the same in every attempt; handle each id only once
	Timestamp time.Time // the time of the attempt, in whole seconds
	Body      []byte    // the raw bytes
}

// A Verifier checks that the sender of a delivery knows a secret, and that the delivery is recent. Set the fields
// before you use it. Then it is safe for concurrent use.
type Verifier struct {
	// Secrets are the accepted secrets, in any order. During a rotation, they are the old and the new
	// one. There must be at least one.
	Secrets []Secret
	// Tolerance is the maximum difference between webhook-timestamp and Now, in both directions. If
	// zero, 5 minutes. If negative, any timestamp is accepted.
	Tolerance time.Duration
	// Now returns the receiver's time. If nil, time.Now.
	Now func() time.Time
	// MaxBody is the maximum size of a body in bytes for VerifyRequest and Middleware. If zero, 1 MiB.
	// If negative, there is no limit.
	MaxBody int64
}

// Verify checks a delivery with the given headers and body. The body must contain the bytes as received, not JSON that
// was decoded and encoded again. The error is a [*VerifyError].
func (v *Verifier) Verify(header http.Header, body []byte) (Verified, error) {
	e, err := v.envelope(header)
	if err != nil {
		return Verified{}, err
	}
	return v.match(e, body)
}

// An envelope contains the parsed headers. They are valid, but their signature has not been checked yet.
type envelope struct {
	id, timestamp string // as received, because these bytes are signed
	at            time.Time
	signatures    []string
}

func (v *Verifier) envelope(header http.Header) (envelope, error) {
	var e envelope
	var err error
	e.id, err = single(header, HeaderID)
	if err != nil {
		return e, err
	}
	if reason := syntax.BadDeliveryID(e.id); reason != "" {
		return e, &VerifyError{Field: HeaderID, Err: ErrBadHeader, Detail: reason}
	}
	e.timestamp, err = single(header, HeaderTimestamp)
	if err != nil {
		return e, err
	}
	e.at, err = parseTimestamp(e.timestamp)
	if err != nil {
		return e, err
	}
	if err := v.checkTime(e.at); err != nil {
		return e, err
	}
	e.signatures, err = parseSignatures(header)
	return e, err
}

// match checks the signatures. It compares every secret with every signature, even after a match. The cost is one HMAC
// of the body for each secret.
func (v *Verifier) match(e envelope, body []byte) (Verified, error) {
	if err := v.checkSecrets(); err != nil {
		return Verified{}, err
	}
	matched := 0
	for _, s := range v.Secrets {
		want := []byte(s.signature(e.id, e.timestamp, body))
		for _, got := range e.signatures {
			matched |= subtle.ConstantTimeCompare(want, []byte(got))
		}
	}
	if matched != 1 {
		return Verified{}, &VerifyError{Field: HeaderSignature, Err: ErrSignature}
	}
	return Verified{ID: e.id, Timestamp: e.at, Body: body}, nil
}

// checkSecrets rejects a zero Secret even if there are valid secrets. A zero Secret usually could not be loaded. It is
// reported at the first delivery, not when the sender begins to use that secret.
func (v *Verifier) checkSecrets() error {
	for i, s := range v.Secrets {
		if s.IsZero() {
			return &VerifyError{Field: "secrets", Err: ErrNoSecret, Detail: fmt.Sprintf("number %d is the zero Secret", i+1)}
		}
	}
	if len(v.Secrets) == 0 {
		return &VerifyError{Field: "secrets", Err: ErrNoSecret}
	}
	return nil
}

func (v *Verifier) checkTime(at time.Time) error {
	tolerance := cmp.Or(v.Tolerance, defaultTolerance)
	if tolerance < 0 {
		return nil
	}
	if reason := bridge.CheckUnit(tolerance); reason != "" { // a Verifier has no constructor that could refuse it
		return &VerifyError{Field: HeaderTimestamp, Err: ErrTooOld, Detail: "Verifier.Tolerance " + reason}
	}
	now := time.Now
	if v.Now != nil {
		now = v.Now
	}
	// Sub saturates, so the age of an extreme timestamp does not overflow.
	age := now().Sub(at)
	if age > tolerance {
		return &VerifyError{Field: HeaderTimestamp, Err: ErrTooOld, Detail: fmt.Sprintf("more than %v", tolerance)}
	}
	if age < -tolerance {
		return &VerifyError{Field: HeaderTimestamp, Err: ErrTooNew, Detail: fmt.Sprintf("more than %v", tolerance)}
	}
	return nil
}

// single returns a header that must occur exactly once. If there were two ids or timestamps, the Verifier could check
// one, and a later handler could read the other.
func single(header http.Header, name string) (string, error) {
	values := header.Values(name)
	switch {
	case len(values) == 0, len(values) == 1 && values[0] == "":
		return "", &VerifyError{Field: name, Err: ErrMissingHeader}
	case len(values) > 1:
		return "", &VerifyError{Field: name, Err: ErrBadHeader, Detail: fmt.Sprintf("given %d times", len(values))}
	}
	return values[0], nil
}

// parseTimestamp parses Unix seconds. It accepts only digits: no sign, fraction or space.
func parseTimestamp(s string) (time.Time, error) {
	bad := func(reason string) error {
		return &VerifyError{Field: HeaderTimestamp, Err: ErrBadHeader, Detail: syntax.Quote(s) + " " + reason}
	}
	if len(s) > maxTimestamp {
		return time.Time{}, bad(fmt.Sprintf("has more than %d digits", maxTimestamp))
	}
	seconds, err := strconv.ParseUint(s, 10, 64)
	if err != nil {
		return time.Time{}, bad("is not a number of seconds")
	}
	return time.Unix(int64(seconds), 0).UTC(), nil
}

// parseSignatures returns the entries of version v1 among the first ten entries. Entries of other versions are ignored,
// because senders may add versions. They count towards the ten, so that a forged header cannot cause much work.
func parseSignatures(header http.Header) ([]string, error) {
	values := header.Values(HeaderSignature)
	var list []string
	seen := 0
	for _, value := range values {
		for entry := range strings.SplitSeq(value, " ") {
			if entry == "" {
				continue
			}
			seen++
			if seen > maxSignatures {
				return list, nil
			}
			if strings.HasPrefix(entry, signatureVersion) {
				list = append(list, entry)
			}
		}
	}
	switch {
	case seen == 0:
		return nil, &VerifyError{Field: HeaderSignature, Err: ErrMissingHeader}
	case len(list) == 0:
		return nil, &VerifyError{Field: HeaderSignature, Err: ErrBadHeader, Detail: "no entry of version v1"}
	}
	return list, nil
}
