// Package exit converts the error of a command into its exit code and its message.
//
// Exit codes are part of the interface and never change their meaning. No message contains the address of the database.
package exit

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
	"github.com/rebasejobs/rebase/internal/pg"
)

// Exit codes.
const (
	OK           = 0
	Failed       = 1
	Usage        = 2
	NotFound     = 3
	Conflict     = 4
	NotConfirmed = 5
	Schema       = 6
	Unhealthy    = 7
	Interrupted  = 130
)

// A ReportedError was already printed.
type ReportedError struct{ Code int }

func (e *ReportedError) Error() string { return "some jobs could not be changed" }

// A NotFoundError is the sentence about a job, a worker, a schedule or a subscription that does not exist.
type NotFoundError string

func (e NotFoundError) Error() string { return string(e) }
func (e NotFoundError) Unwrap() error { return rebase.ErrNotFound }

// Missing replaces rebase.ErrNotFound by a NotFoundError with this text. It returns other errors unchanged.
func Missing(err error, format string, args ...any) error {
	if errors.Is(err, rebase.ErrNotFound) {
		return NotFoundError(fmt.Sprintf(format, args...))
	}
	return err
}

// A ParkedError reports that run-now cannot start a job, because it waits for other jobs.
type ParkedError struct{ *rebase.Explanation }

func (e *ParkedError) Error() string { return "run-now does not start a parked job: " + e.String() }

// Code returns the exit code for the error of a command that has started.
func Code(err error) int {
	_, usage := errors.AsType[*input.UsageError](err)
	_, payload := errors.AsType[*rebase.PayloadError](err)
	_, state := errors.AsType[*rebase.StateError](err)
	_, taken := errors.AsType[*rebase.KeyTakenError](err)
	_, parked := errors.AsType[*ParkedError](err)
	_, unconfirmed := errors.AsType[*input.NotConfirmedError](err)
	_, schema := errors.AsType[*rebase.SchemaError](err)
	switch {
	case usage, payload:
		return Usage
	case errors.Is(err, rebase.ErrNotFound):
		return NotFound
	case state, taken, parked:
		return Conflict
	case unconfirmed:
		return NotConfirmed
	case schema, pg.LacksObject(err), pg.IsForbidden(err):
		return Schema
	}
	return Failed
}

// Message returns the text of an error without the prefix of the package. timeout is the value of --timeout. The caller
// must escape the text, because it may contain text from a row.
func Message(err error, timeout time.Duration, s pg.Schema) string {
	text := describe(err, timeout, s)
	if e, ok := errors.AsType[*rebase.SchemaError](err); ok && e.Version > 0 && e.Version < e.Supports {
		// the person on call may have installed the newest command line, and need not migrate for it
		text += ", or install the version that your service uses"
	}
	return text
}

func describe(err error, timeout time.Duration, s pg.Schema) string {
	if reason := database.Reason(err, timeout, s); reason != "" {
		return reason
	}
	if pg.LacksObject(err) {
		return fmt.Sprintf("the schema %q is missing or too old: run '%s'%s", s.Name(), s.Command("migrate"), pg.OrChoose)
	}
	if e, ok := errors.AsType[*rebase.SchemaError](err); ok && strings.HasPrefix(e.Reason, "Options.Schema ") {
		return "--schema" + strings.TrimPrefix(e.Reason, "Options.Schema")
	}
	if e, ok := errors.AsType[*rebase.PayloadError](err); ok {
		return input.FlagOf(e.Field) + ": " + e.Reason // there is only one item
	}
	return database.WithoutAddress(strings.TrimPrefix(err.Error(), "rebase: "))
}
