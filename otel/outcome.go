// The outcome of an attempt, by the same rules as in the worker: a job that is snoozed or cancelled is not an error, and an
// attempt that has timed out has failed even if its handler returns nil. There are two differences: if CompleteTx has ended
// the job before its handler fails, the outcome here is "failed", and a wait whose error the handler ignores is not seen.

package rebaseotel

import (
	"context"
	"errors"
	"reflect"

	"github.com/jackc/pgx/v5/pgconn"
	"go.opentelemetry.io/otel/attribute"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"

	"github.com/rebasejobs/rebase"
)

// An outcome describes how an attempt ended. errorType is "" if the outcome is not an error.
type outcome struct {
	name      string
	err       error
	errorType string
}

var errGoexit = errors.New("handler called runtime.Goexit")

// judge returns the outcome of an attempt. cause is the cause of the end of its context, or nil. If the handler has
// returned, err is its error. Otherwise panicked is the value of its panic, or nil after runtime.Goexit.
func judge(cause, err error, returned bool, panicked any) outcome {
	switch {
	case cause == rebase.ErrTimeout:
		return outcome{"failed", rebase.ErrTimeout, "timeout"}
	case cause == rebase.ErrCancelled:
		return outcome{name: "cancelled"}
	case panicked != nil:
		return outcome{"panicked", &panicError{panicked}, "panic"}
	case !returned:
		return outcome{"panicked", errGoexit, "goexit"}
	case err == nil:
		return outcome{name: "succeeded"}
	case is(err, permanent):
		return outcome{"failed", err, errorType(err)}
	case is(err, snooze), is(err, rateLimited):
		return outcome{name: "snoozed", err: err}
	case errors.Is(err, rebase.ErrCancelled):
		return outcome{name: "cancelled"}
	case cause == rebase.ErrShutdown:
		return outcome{"released", err, "shutdown"}
	case cause == rebase.ErrLeaseLost:
		return outcome{"released", err, "lease_lost"}
	}
	return outcome{"failed", err, errorType(err)}
}

// rebase.Snooze, rebase.RateLimited and rebase.Permanent return unexported types.
var (
	snooze      = reflect.TypeOf(rebase.Snooze(0))
	rateLimited = reflect.TypeOf(rebase.RateLimited(0, nil))
	permanent   = reflect.TypeOf(rebase.Permanent(nil))
)

// is reports whether the tree of err contains an error of the type t.
func is(err error, t reflect.Type) bool { return errors.As(err, reflect.New(t).Interface()) }

// errorType returns a short name for the kind of an error: its SQLSTATE, the result of its method ErrorType, or the type of
// the innermost error. The outer errors describe where it occurred, not its kind.
func errorType(err error) string {
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pgErr.Code
	}
	if _, ok := errors.AsType[interface {
		error
		ErrorType() string
	}](err); !ok {
		for inner := errors.Unwrap(err); inner != nil; inner = errors.Unwrap(err) {
			err = inner
		}
	}
	return semconv.ErrorType(err).Value.AsString()
}

// sendErrorType returns the attribute for the kind of an error of an enqueue.
func sendErrorType(err error) attribute.KeyValue {
	switch {
	case errors.Is(err, context.Canceled):
		return semconv.ErrorTypeKey.String("canceled")
	case errors.Is(err, context.DeadlineExceeded):
		return semconv.ErrorTypeKey.String("timeout")
	}
	return semconv.ErrorTypeKey.String(errorType(err))
}

// wasSent reports whether an enqueue may have reached the database. Invalid jobs are rejected before.
func wasSent(err error) bool {
	_, invalid := errors.AsType[*rebase.PayloadError](err)
	return !invalid
}
