package webhook

// Verification of an http.Request. The body is read once, up to a limit, and restored, so that the next handler reads
// the verified bytes. The invariant: whatever the result is, r.Body still returns all bytes that the client sent, and
// closing it closes the original body. The headers are checked before the body is read.

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
)

const defaultMaxBody = 1 << 20

// VerifyRequest verifies a request like [Verifier.Verify]. It reads up to MaxBody bytes of the body, and restores it.
// The error is a [*VerifyError].
func (v *Verifier) VerifyRequest(r *http.Request) (Verified, error) {
	e, err := v.envelope(r.Header)
	if err != nil {
		return Verified{}, err
	}
	if err := v.checkSecrets(); err != nil {
		return Verified{}, err
	}
	body, err := v.readBody(r)
	if err != nil {
		return Verified{}, err
	}
	return v.match(e, body)
}

func (v *Verifier) readBody(r *http.Request) ([]byte, error) {
	if r.Body == nil {
		return nil, nil // a server never sets a nil Body, but a test may
	}
	limit := cmp.Or(v.MaxBody, defaultMaxBody)
	if limit < 0 || limit == math.MaxInt64 {
		limit = math.MaxInt64 - 1
	}
	original := r.Body
	// An additional byte distinguishes a body of the maximum size from one that is too large.
	body, err := io.ReadAll(io.LimitReader(original, limit+1))
	if err != nil {
		r.Body = restored{io.MultiReader(bytes.NewReader(body), failed{err}), original}
		// The error comes from the body's reader, for example because the client disconnected, or from a
		// MaxBytesReader. Only its kind is returned, because its text may contain anything.
		if e, ok := errors.AsType[*http.MaxBytesError](err); ok {
			return nil, bodyTooLarge(e.Limit)
		}
		return nil, &VerifyError{Field: "body", Err: ErrBodyRead}
	}
	if int64(len(body)) > limit {
		r.Body = restored{io.MultiReader(bytes.NewReader(body), original), original}
		return nil, bodyTooLarge(limit)
	}
	r.Body = restored{bytes.NewReader(body), original}
	return body, nil
}

func bodyTooLarge(limit int64) error {
	return &VerifyError{Field: "body", Err: ErrBodyTooLarge, Detail: fmt.Sprintf("the limit is %d bytes", limit)}
}

// restored is a body that was read and can be read again.
type restored struct {
	io.Reader
	io.Closer
}

// failed ends a partly read body with the original error.
type failed struct{ err error }

func (f failed) Read([]byte) (int, error) { return 0, f.err }

type verifiedKey struct{}

// FromContext returns the delivery that [Verifier.Middleware] has verified for this request, and reports whether there
// is one. Do not change the Body, because r.Body reads the same bytes.
func FromContext(ctx context.Context) (Verified, bool) {
	got, ok := ctx.Value(verifiedKey{}).(Verified)
	return got, ok
}

// Middleware returns a handler that passes only verified deliveries to next, which can read the body as usual or call
// [FromContext]. It panics if the Verifier has no usable secret. Other requests get only a status and its text:
//
//   - 400 if headers are missing or malformed, or the body cannot be read
//   - 401 if no signature matches, or the timestamp is too old or too new
//   - 413 if the body is too large
func (v *Verifier) Middleware(next http.Handler) http.Handler {
	if err := v.checkSecrets(); err != nil {
		panic(err)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		got, err := v.VerifyRequest(r)
		if err != nil {
			status := refusal(err)
			http.Error(w, http.StatusText(status), status)
			return
		}
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), verifiedKey{}, got)))
	})
}

func refusal(err error) int {
	switch {
	case errors.Is(err, ErrNoSecret):
		return http.StatusInternalServerError // the secrets were removed after the start
	case errors.Is(err, ErrSignature), errors.Is(err, ErrTooOld), errors.Is(err, ErrTooNew):
		return http.StatusUnauthorized
	case errors.Is(err, ErrBodyTooLarge):
		return http.StatusRequestEntityTooLarge
	default:
		return http.StatusBadRequest
	}
}
