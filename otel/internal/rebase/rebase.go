// Package rebase gives the errors of a handler's outcome the type names that they have in spans, such as
// *rebase.permanentError. Users' queries and error trackers depend on these names. The SDK's RecordError takes
// exception.type from the Go type, so the names of this package and of its types must not change.
package rebase

import "github.com/rebasejobs/rebase"

type (
	permanentError   struct{ wrapper }
	retryAfterError  struct{ wrapper }
	rateLimitedError struct{ wrapper }
	snoozeError      struct{ wrapper }
)

// A wrapper has the text of its error, and lets errors.Is and errors.AsType find that error.
type wrapper struct{ error }

func (w wrapper) Unwrap() error { return w.error }

// Rename wraps the error of an outcome in the type that spans name. It returns other errors unchanged, and calls no
// method of err.
func Rename(err error) error {
	switch err.(type) {
	case *rebase.PermanentError:
		return &permanentError{wrapper{err}}
	case *rebase.RetryAfterError:
		return &retryAfterError{wrapper{err}}
	case *rebase.RateLimitedError:
		return &rateLimitedError{wrapper{err}}
	case *rebase.SnoozeError:
		return &snoozeError{wrapper{err}}
	}
	return err
}
