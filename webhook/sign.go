package webhook

// Signatures of the Standard Webhooks scheme: HMAC-SHA256 of "id.timestamp.body". An id must not contain a dot, because
// dots separate the parts: with an id such as "a.5", an attacker could move bytes from the body into the timestamp, and
// the signature would still match. The signature covers the bytes that are sent. This file does not encode JSON.

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/rebasejobs/rebase/webhook/internal/syntax"
)

// The headers of a delivery. HTTP ignores their case.
const (
	HeaderID        = "webhook-id"         // the same in every attempt
	HeaderTimestamp = "webhook-timestamp"  // the time of the attempt, in Unix seconds
	HeaderSignature = "webhook-signature"  // "v1,…" for each secret, newest first
	HeaderDelivery  = "X-Webhook-Delivery" // the same id again; not signed
	HeaderAttempt   = "X-Webhook-Attempt"  // the attempt's number, beginning with 1; not signed
)

const (
	signatureVersion = "v1,"
	// maxSignatures is the number of signatures that a Verifier checks. An Endpoint cannot have more secrets, because
	// receivers would silently ignore the other signatures.
	maxSignatures = 10
)

// SignError reports which argument of [Sign] or [Signature] is invalid, and why.
type SignError struct {
	Field  string // "id", "at" or "secrets"
	Value  string // the argument, quoted and truncated; "" for secrets
	Reason string
}

func (e *SignError) Error() string {
	if e.Value == "" {
		return "webhook: sign: " + e.Field + ": " + e.Reason
	}
	return "webhook: sign: " + e.Field + " " + e.Value + ": " + e.Reason
}

// Sign sets webhook-id, webhook-timestamp and webhook-signature in h, and replaces existing values. Pass the newest
// secret first. [Signature] describes the arguments. The error is a [*SignError], and h is then unchanged.
func Sign(h http.Header, id string, at time.Time, body []byte, secrets ...Secret) error {
	signature, err := Signature(id, at, body, secrets...)
	if err != nil {
		return err
	}
	h.Set(HeaderID, id)
	h.Set(HeaderTimestamp, unixSeconds(at))
	h.Set(HeaderSignature, signature)
	return nil
}

// Signature returns the value of the webhook-signature header. For each secret it contains "v1," and the HMAC in
// base64. These entries are in the order of the secrets, and separated by spaces. The id must consist of 1 to 255
// visible ASCII characters without a dot. at must be after 1970, and is truncated to whole seconds. There must be 1 to
// 10 secrets, and none of them may be the zero Secret. Otherwise Signature returns a [*SignError].
func Signature(id string, at time.Time, body []byte, secrets ...Secret) (string, error) {
	if reason := syntax.BadDeliveryID(id); reason != "" {
		return "", &SignError{Field: "id", Value: syntax.Quote(id), Reason: reason}
	}
	if at.Unix() <= 0 {
		return "", &SignError{Field: "at", Value: at.UTC().Format(time.RFC3339), Reason: "is not after 1970"}
	}
	if reason := badSecrets(secrets); reason != "" {
		return "", &SignError{Field: "secrets", Reason: reason}
	}
	timestamp := unixSeconds(at)
	list := make([]string, len(secrets))
	for i, s := range secrets {
		list[i] = s.signature(id, timestamp, body)
	}
	return strings.Join(list, " "), nil
}

// signature returns an entry of the header. It panics if s is the zero Secret, because any sender can compute an HMAC
// with an empty key. Callers must check for it.
func (s Secret) signature(id, timestamp string, body []byte) string {
	h := hmac.New(sha256.New, s.bytes())
	// The parts are written separately, because joining them would copy the body.
	_, _ = io.WriteString(h, id+"."+timestamp+".")
	_, _ = h.Write(body)
	return signatureVersion + base64.StdEncoding.EncodeToString(h.Sum(nil))
}

// badSecrets returns why a list of secrets is invalid, or "".
func badSecrets(secrets []Secret) string {
	if len(secrets) == 0 {
		return "none given"
	}
	if len(secrets) > maxSignatures {
		return fmt.Sprintf("%d given, but a receiver checks only %d", len(secrets), maxSignatures)
	}
	for i, s := range secrets {
		if s.IsZero() {
			return fmt.Sprintf("number %d is the zero Secret", i+1)
		}
	}
	return ""
}

func unixSeconds(t time.Time) string { return strconv.FormatInt(t.Unix(), 10) }
