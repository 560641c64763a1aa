package input

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/pg"
)

// The payload of enqueue is an argument, or standard input if the argument is "-". Without an argument, enqueue reads
// standard input if it is a file or a pipe, so that a redirected payload is not lost. Editors and PowerShell write
// a byte-order mark before UTF-16 or UTF-8. Both are converted to plain UTF-8 here. The library checks whether the
// result is JSON that can be stored.

const (
	maxPayload = 1 << 20        // the library's limit
	maxInput   = 2 * maxPayload // the maximum number of bytes that are read from standard input
)

// inputPatience is the time for which enqueue waits for the first byte of a pipe without the argument "-". Some
// programs leave the standard input of a command open and never write to it.
const inputPatience = 5 * time.Second

// A JSON is an argument that is read in this way.
type JSON struct {
	Name    string // the name of the value in messages
	command string // the command, with the arguments that precede the value
	without string // the meaning of a missing value
	keeps   bool   // a missing value is nil, and not null
	many    string // the advice for an input that may contain many jobs
}

const manyJobs = `. The command enqueues one job; for CSV or JSON Lines, see "Enqueue a file of jobs" in docs/reference/sql.md`

// The payloads of enqueue and edit, and the value of signal.
var (
	Payload    = JSON{"payload", "enqueue TASK", "a job without a payload", false, manyJobs}
	NewPayload = JSON{"payload", "edit ID", "an edit that keeps the payload", true, ""}
	Value      = JSON{"value", "signal ID NAME", "a signal without a value", false, ""}
)

// missing returns the result of Read if there is no value, and a word for it.
func (j JSON) missing() (json.RawMessage, string) {
	if j.keeps {
		return nil, "unchanged"
	}
	return json.RawMessage("null"), "null"
}

// Read returns the JSON in UTF-8. args contains at most one argument.
func (j JSON) Read(ctx context.Context, s terminal.Streams, args []string) (json.RawMessage, error) {
	none, word := j.missing()
	switch {
	case len(args) > 0 && args[0] != "-":
		return toUTF8([]byte(args[0]))
	case len(args) > 0:
		raw, err := j.readInput(ctx, s, nil)
		if err != nil {
			return nil, err
		}
		return toUTF8(raw)
	case !s.InPiped:
		return none, nil
	}
	patience := time.NewTimer(inputPatience)
	defer patience.Stop()
	raw, err := j.readInput(ctx, s, patience.C)
	if err != nil {
		return nil, err
	}
	if len(raw) == 0 { // cron and CI systems use a pipe without a writer
		if raw != nil { // otherwise readInput has given up, with a note
			fmt.Fprintf(s.Err, "note: standard input is empty, so the %s is %s\n", j.Name, word)
		}
		return none, nil
	}
	text, err := toUTF8(raw)
	if err != nil {
		return nil, err
	}
	// Other text may be the remaining lines of a loop's input, or the rest of a script.
	if !isDocument(text) {
		// the text itself may be secret
		return nil, &UsageError{j.Name + " from standard input", format.Plural(len(raw), "byte"),
			"is not a JSON object or array. Add the argument - to send it, or < /dev/null for " + j.without + j.many}
	}
	return text, nil
}

// readInput reads standard input to its end. If giveUp fires before the first byte arrives, it returns nothing.
func (j JSON) readInput(ctx context.Context, s terminal.Streams, giveUp <-chan time.Time) ([]byte, error) {
	type input struct {
		raw []byte
		err error
	}
	began, ended := make(chan struct{}), make(chan input, 1)
	go func() { // a read cannot be interrupted; the goroutine ends with the process
		in := bufio.NewReader(io.LimitReader(s.In, maxInput+1))
		_, _ = in.Peek(1) // ReadAll returns the error again
		close(began)
		raw, err := io.ReadAll(in)
		ended <- input{raw, err}
	}()
	select {
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	case <-giveUp:
		_, word := j.missing()
		fmt.Fprintf(s.Err, "note: standard input was empty for %s, so the %s is %s. To wait for the input, pass the argument -\n", inputPatience, j.Name, word)
		return nil, nil
	case <-began:
	}
	select {
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	case got := <-ended:
		if got.err != nil {
			return nil, fmt.Errorf("read the %s from standard input: %w", j.Name, got.err)
		}
		if len(got.raw) > maxInput {
			return nil, &UsageError{j.Name, "-", fmt.Sprintf("is longer than %s bytes", format.Number(maxInput)) + j.many}
		}
		return got.raw, nil
	}
}

// toUTF8 removes a byte-order mark, and converts the UTF-16 that follows one.
func toUTF8(raw []byte) (json.RawMessage, error) {
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), raw)
	return text, err
}

// isDocument reports whether the text begins like a JSON object or array.
func isDocument(text []byte) bool {
	text = bytes.TrimSpace(text)
	return bytes.HasPrefix(text, []byte("{")) || bytes.HasPrefix(text, []byte("["))
}

// mayBeManyJobs reports whether a rejected input looks like a file of jobs: it is large, is not JSON, or continues
// after its first value.
func mayBeManyJobs(text []byte) bool {
	if len(text) > maxPayload {
		return true
	}
	beginsWithValue := json.NewDecoder(bytes.NewReader(text)).Decode(new(json.RawMessage)) == nil
	return !json.Valid(text) && (beginsWithValue || !isDocument(text))
}

// Explain adds a hint to err if the library has rejected the JSON.
func (j JSON) Explain(err error, s pg.Schema, args []string, raw []byte) {
	if bad, ok := errors.AsType[*rebase.PayloadError](err); ok && bad.Field == j.Name {
		bad.Reason += j.hint(s, args, raw)
	}
}

// hint returns "" if the JSON contains no common mistake.
func (j JSON) hint(s pg.Schema, args []string, raw []byte) string {
	if len(args) > 0 && namesFile(args[0]) {
		return ": this is the name of a file. To send its content, redirect it: " + s.Command(j.command) + " < FILE"
	}
	if !utf8.Valid(raw) {
		return ": save the file as UTF-8"
	}
	hint := format.JSONFault(string(raw))
	if hint != "" {
		hint = ": " + hint
	}
	fromInput := len(args) == 0 || args[0] == "-"
	if fromInput && mayBeManyJobs(raw) {
		hint += j.many
	}
	return hint
}

// namesFile reports whether the payload looks like the name of a file, with or without an @ before it, as curl uses it.
func namesFile(arg string) bool {
	if strings.HasPrefix(arg, "@") || filepath.Ext(arg) == ".json" {
		return true
	}
	info, err := os.Stat(arg)
	return err == nil && info.Mode().IsRegular()
}
