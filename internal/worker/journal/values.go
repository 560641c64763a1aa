package journal

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/rebasejobs/rebase/internal/store/details"
)

// Decode returns a stored value.
func Decode[T any](key details.Key, raw []byte) (v T, err error) {
	if err := json.Unmarshal(raw, &v); err != nil {
		return *new(T), fmt.Errorf("rebase: %s: decode the stored value: %w", CallOf(key), &decodeError{err})
	}
	return v, nil
}

// A decodeError is an error of json.Unmarshal whose text does not quote the value.
type decodeError struct{ err error }

func (e *decodeError) Error() string { return DecodeFault(e.err) }
func (e *decodeError) Unwrap() error { return e.err }

// DecodeFault describes an error of json.Unmarshal without the value, because people who may not see values can see
// errors.
func DecodeFault(err error) string {
	if e, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		plain := *e
		plain.Value, _, _ = strings.Cut(e.Value, " ") // "number 1.5"
		return plain.Error()
	}
	if _, ok := errors.AsType[*json.SyntaxError](err); ok {
		return "it is not JSON"
	}
	return fmt.Sprintf("its type has rejected it with a %T", err) // a time, for example, quotes its text
}
