// Package input reads the values that a user passes to a command: arguments, flags, the address of the database, and
// the payload on standard input. It also reads the confirmation of a change.
//
// It checks each value before the command connects. An error contains the name of the flag or argument, and the value.
package input

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/rebasejobs/rebase/internal/pg"
)

// A UsageError reports a flag or an argument that is not valid.
type UsageError struct {
	Field, Value, Reason string
}

// Error returns the flag or argument, its value, and the reason.
func (e *UsageError) Error() string { return fmt.Sprintf("%s %q: %s", e.Field, e.Value, e.Reason) }

// Invalid returns a *UsageError.
func Invalid(field, value, reason string) error { return &UsageError{field, value, reason} }

// Positional arguments. If their number is wrong, the error contains the command's line of usage, which names them.

// Takes checks the number of arguments. If most is negative, there is no upper limit.
func Takes(least, most int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) < least:
			return fmt.Errorf("%s: an argument is missing, want '%s'", cmd.Name(), usage(cmd))
		case most >= 0 && len(args) > most:
			return &UsageError{cmd.Name() + ": argument", args[most], "is one too many, want '" + usage(cmd) + "'"}
		}
		return nil
	}
}

// TakesIDs checks the number of arguments, and parses them as the ids of jobs.
func TakesIDs(ids *[]int64, least, most int) cobra.PositionalArgs {
	return cobra.MatchAll(Takes(least, most), func(_ *cobra.Command, args []string) (err error) {
		*ids, err = parseIDs(args)
		return err
	})
}

// TakesID is like TakesIDs if only the first argument is an id.
func TakesID(ids *[]int64, least, most int) cobra.PositionalArgs {
	return cobra.MatchAll(Takes(least, most), func(cmd *cobra.Command, args []string) error { return TakesIDs(ids, 1, 1)(cmd, args[:1]) })
}

// TakesFlags rejects arguments, for commands that select jobs by flags. The error suggests instead, the command for
// single jobs.
func TakesFlags(s *pg.Schema, instead string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		return &UsageError{cmd.Name() + ": argument", args[0], "this command selects jobs by flags; for single jobs, use '" + s.Command(instead) + "'"}
	}
}

// OnlyCommands rejects arguments of a command that has subcommands. The error suggests similar subcommands.
func OnlyCommands(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	text := fmt.Sprintf("unknown command %q for %q", args[0], cmd.CommandPath())
	if similar := cmd.SuggestionsFor(args[0]); len(similar) > 0 {
		text += ". Did you mean " + strings.Join(similar, " or ") + "?"
	}
	return errors.New(text)
}

// usage returns the command's line of usage without the word [flags].
func usage(cmd *cobra.Command) string { return strings.TrimSuffix(cmd.UseLine(), " [flags]") }
