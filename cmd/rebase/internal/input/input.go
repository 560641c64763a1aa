// Package input reads the values that a user passes to a command: arguments, flags, the address of the database, and
// the payload on standard input. It also reads the confirmation of a change.
//
// It checks each value before the command connects. An error contains the name of the flag or argument, and the value.
package input

import "fmt"

// A UsageError reports a flag or an argument that is not valid.
type UsageError struct {
	Field, Value, Reason string
}

// Error returns the flag or argument, its value, and the reason.
func (e *UsageError) Error() string { return fmt.Sprintf("%s %q: %s", e.Field, e.Value, e.Reason) }

// Invalid returns a *UsageError.
func Invalid(field, value, reason string) error { return &UsageError{field, value, reason} }
