package pg

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// Advice adds two facts to the text of an error of PostgreSQL: the database function that failed, and the next step.

type advised struct {
	err  error
	more string
}

func (e *advised) Error() string { return e.err.Error() + e.more }
func (e *advised) Unwrap() error { return e.err }

// Advise returns err with the failed function and the next step in its text, if they are known. All other errors, and
// errors that already have them, are returned unchanged.
func (s Schema) Advise(err error) error {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return err
	}
	if _, done := errors.AsType[*advised](err); done {
		return err
	}
	more := ""
	function, ofUser := s.failedFunction(pgErr.Where)
	if function != "" {
		more = " in " + function
	}
	if step := s.nextStep(pgErr.Code, function != "", ofUser); step != "" {
		more += ": " + step
	}
	if more == "" {
		return err
	}
	return &advised{err, more}
}

// The server translates an error's context (lc_messages), except for "PL/pgSQL" and the names.
var (
	// functionLine matches the start of a function's line. Before "PL/pgSQL", a language can have its word for a
	// function, the function's name (Turkish), or the place (Chinese). A line of SQL must not match.
	functionLine = regexp.MustCompile(`^(\pL+ |[\w.]+(\([^']*\))? |在[^'"]*)?PL/pgSQL`)
	// sqlName matches a name, which Japanese and Chinese do not separate from their own words.
	sqlName = regexp.MustCompile(`[\w$.]+`)
)

// failedFunction returns the innermost function of the user in an error's context, or else the innermost one of the
// queue. The context's other lines contain SQL, and so perhaps values.
func (s Schema) failedFunction(where string) (function string, ofUser bool) {
	for line := range strings.Lines(where) {
		line = strings.TrimSpace(line)
		head, _, hasArguments := strings.Cut(line, "(")
		names := sqlName.FindAllString(head, -1)
		isBlock := slices.Contains(names, "inline_code_block")
		namesFunction := hasArguments || isBlock
		if !namesFunction || !functionLine.MatchString(line) {
			continue
		}
		// The queue's functions set search_path, so their names have the schema. The blocks are those of migrations.
		inSchema := slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, s.Name()+".") })
		if !inSchema && !isBlock {
			return line, true
		}
		function = cmp.Or(function, line)
	}
	return function, false
}

// PoolerAdvice is the advice for a pooler that does not keep prepared statements.
const PoolerAdvice = "the pooler does not keep prepared statements: set max_prepared_statements in the pooler, " +
	"or add default_query_exec_mode=cache_describe to the database's address"

// primaryAdvice names the parameter with which pgx refuses a standby. Without it, a pool keeps its connections to a
// former primary.
const primaryAdvice = "use the address of the primary, with target_session_attrs=read-write"

// IsPooler reports whether err comes from a pooler that does not keep prepared statements: the statement is unknown on
// this connection of the server, or another client has prepared it. The same error of a trigger's function is not
// meant.
func IsPooler(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || pgErr.Where != "" {
		return false
	}
	return pgErr.Code == "26000" || pgErr.Code == "42P05"
}

// nextStep returns the next step for an SQLSTATE. It advises changing a function only if the function is the user's,
// because the queue's guarantees need its own functions and triggers.
func (s Schema) nextStep(code string, inFunction, ofUser bool) string {
	switch code {
	case "26000", "42P05":
		return PoolerAdvice
	case "25006":
		return "the address leads to a standby or to a read-only session: " + primaryAdvice +
			"; if it is the primary, check default_transaction_read_only, which providers set when a disk or a quota is full"
	case "0A000": // also the reply of a standby to "begin read write"
		if !inFunction {
			return "if the server is a standby, " + primaryAdvice
		}
	case "28P01", "28000":
		return "check the user, the password and the server's pg_hba.conf"
	case "3D000":
		return "check the name of the database in the address"
	case "42501":
		return "`" + s.Command("check") + "` lists the missing grants"
	case "53100":
		return "free disk space on the database server"
	case "53300":
		return "use fewer connections, or raise max_connections"
	case "3F000", "42P01", "42703", "42704", "42883":
		if ofUser {
			return "write the schema in front of the names in this function, or alter the function to set search_path"
		}
	}
	if ofUser && !isAboutServer(code) {
		return "a trigger has called it: correct the function, or drop the trigger"
	}
	return ""
}

// isAboutServer reports whether an SQLSTATE can interrupt any function, however correct it is.
func isAboutServer(code string) bool {
	switch code[:min(2, len(code))] {
	case "40", // a deadlock or a serialization failure
		"53", // insufficient resources
		"57", // a cancelled statement or a shutdown
		"58", // an I/O error
		"72", // a snapshot that is too old
		"XX": // an internal error or corrupted data
		return true
	}
	return code == "55P03" || code == "25P04" // lock_timeout, transaction_timeout
}

// Choose is the advice for a user who has chosen the wrong schema. The command line replaces it with its own.
const Choose = "set Options.Schema if the queue is in another schema"

// ChooseOr begins the advice for a schema that exists, but does not fit. It comes first, because a migration or a grant
// would hide that the schema is the wrong one.
const ChooseOr = Choose + ", or "

// OrChoose ends the advice for a missing schema, which usually only needs its migrations.
const OrChoose = ", or " + Choose

// NewSchemaError returns the public *SchemaError with the reason. The root package sets it.
var NewSchemaError = errors.New

// An unmigratedError is the error of a statement that names an object which the schema lacks. It matches both the
// server's error and *SchemaError.
type unmigratedError struct {
	reason string
	err    error
}

func (e *unmigratedError) Error() string   { return e.reason + ": " + e.err.Error() }
func (e *unmigratedError) Unwrap() []error { return []error{e.err, NewSchemaError(e.reason)} }

// LacksObject reports whether a statement has named a schema, a table, a column or a function that does not exist.
func LacksObject(err error) bool {
	return slices.Contains([]string{"3F000", "42P01", "42703", "42883"}, StatementState(err))
}

// AdviseCaller returns the error of a call that the user made, with the next step if the schema is missing or too old, a
// lock was not available, the server is read-only, or a pooler does not keep prepared statements.
func (s Schema) AdviseCaller(err error) error {
	if LacksObject(err) {
		reason := fmt.Sprintf("the schema %q is missing or too old: run `%s`, or call Queue.Migrate%s", s.Name(), s.Command("migrate"), OrChoose)
		return &unmigratedError{reason, err}
	}
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return err
	}
	if pgErr.Code == "55P03" { // lock_not_available
		return fmt.Errorf("another transaction has a lock on it, try again: %w", err)
	}
	readOnly := pgErr.Code == "25006"
	maybeStandby := pgErr.Code == "0A000" && pgErr.Where == ""
	if readOnly || maybeStandby || IsPooler(err) {
		return s.Advise(err)
	}
	return err
}
