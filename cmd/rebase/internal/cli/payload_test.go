package cli_test

import (
	"context"
	"encoding/binary"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/cmd/rebase/internal/cli"
)

// The payload of enqueue: its source, its encodings, and the hints for common mistakes.

// inUTF16 returns the text as the operator > of PowerShell writes it, if it begins with a byte-order mark.
func inUTF16(order binary.AppendByteOrder, s string) string {
	var raw []byte
	for _, unit := range utf16.Encode([]rune(s)) {
		raw = order.AppendUint16(raw, unit)
	}
	return string(raw)
}

func TestPayloadFilesOfEveryUnicodeEncodingMeanTheSame(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	const text = `{"to": "Zoë 😀"}`
	inputs := []string{
		text, "\ufeff" + text,
		inUTF16(binary.LittleEndian, "\ufeff"+text), inUTF16(binary.BigEndian, "\ufeff"+text),
	}
	for _, input := range inputs {
		d.stdin = input
		d.ok("enqueue", "t", "-")
	}
	d.ok("enqueue", "t", "\ufeff"+text)
	require.Equal(t, len(inputs)+1, d.count(`payload = '`+text+`'`))
	require.Equal(t, len(inputs)+1, d.count("true"))
}

func TestRefusedPayloadsNameTheCauseAndTheRightForm(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	file := filepath.Join(t.TempDir(), "payload")
	require.NoError(t, os.WriteFile(file, []byte("{}"), 0o600))
	const redirect = "this is the name of a file. To send its content, redirect it: rebase enqueue TASK - < FILE\n"
	for _, c := range [][2]string{
		{file, redirect}, {"payload.json", redirect}, {"@payload.json", redirect}, {"@-", redirect},
		{`{“to”: 1}`, `typographic quotation mark. JSON needs the plain one: "`},
		{`{'to': 1}`, `JSON needs double quotation marks: "`},
		{"{\"to\": \"Zo\xeb\"}", "invalid UTF-8 at byte 10 ($[\"to\"]): save the file as UTF-8\n"},
	} {
		require.Contains(t, d.fails(2, "enqueue", "t", c[0]), c[1])
	}
	for _, c := range [][2]string{
		{inUTF16(binary.LittleEndian, "\ufeff{}") + "x", "something follows the JSON value"},
		{inUTF16(binary.LittleEndian, "{}"), "at byte 1"},
		{"\ufeff{\"to\": \"Zo\xeb\"}", "save the file as UTF-8"},
		{`{"to": ada}`, `payload: unexpected 'a' at byte 7 ($["to"])`},
	} {
		d.stdin = c[0]
		require.Contains(t, d.fails(2, "enqueue", "t", "-"), c[1])
	}
	require.Zero(t, d.count("true"))
}

func TestTheRefusalOfAFileOfJobsNamesTheRecipe(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	const recipe, line = `"Enqueue a file of jobs" in docs/reference/sql.md`, `{"email": "ada@example.org"}` + "\n"
	for name, file := range map[string]string{
		"CSV": "email,name\nada@example.org,Ada\n", "CSV with quotes": `"email","name"` + "\n", "JSON Lines": line + line,
		"more than a payload": "[" + strings.Repeat(line+",", 50_000) + "1]", "more than is read": strings.Repeat(line, 80_000),
	} {
		d.stdin = file
		require.Contains(t, d.fails(2, "enqueue", "t", "-"), recipe, name)
	}
	d.stdin = strings.Repeat(line, 80_000)
	require.NotContains(t, d.fails(2, "signal", "1", "approved", "-"), recipe)
	d.stdin = "{\n\"to\": ada\n}"
	require.NotContains(t, d.fails(2, "enqueue", "t", "-"), recipe, "one payload with a mistake")
	require.Zero(t, d.count("true"))
}

// A missing value must not become null, which a handler decodes to order 0 or to false.
func TestEnqueueAndSignalRequireTheirValue(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("order", nil)
	const repair = " is missing. Pass it as JSON, pass - to read it from standard input, or pass null for none"
	for _, d.stdin = range []string{"", `{"order": 7}`} {
		require.Contains(t, d.fails(2, "enqueue", "ship"), "enqueue: the payload"+repair)
		require.Contains(t, d.fails(2, "signal", "1", "approved"), "signal: the value"+repair)
	}
	require.Equal(t, 1, d.count("true"))
	require.NotContains(t, d.ok("show", "1"), "approved")
}

// A command before the pipe has failed, and has printed nothing.
func TestAnEmptyInputIsRefused(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.ok("enqueue", "order", "7")
	for _, d.stdin = range []string{"", "\n", "\ufeff"} {
		require.Contains(t, d.fails(2, "enqueue", "ship", "-"), "payload")
		require.Contains(t, d.fails(2, "signal", "1", "approved", "-"), "value")
		require.Contains(t, d.fails(2, "edit", "1", "-", "--lane", "urgent"), "payload")
	}
	require.Equal(t, 1, d.count("true"))
	require.Equal(t, 1, d.count("payload = '7' and lane = ''"))
	require.NotContains(t, d.ok("show", "1"), "approved")
}

// In a loop over a list, each command could read the rest of the list. Java and "docker exec -i" leave the input open.
func TestOnlyTheDashReadsStandardInput(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	for _, args := range [][]string{{"enqueue", "t", "null"}, {"signal", "1", "go", "true"}, {"edit", "1", "--lane", "urgent"}} {
		var out, errs strings.Builder
		s := d.streams(&out, &errs)
		s.In = quiet{strings.NewReader("[2]"), func() { t.Errorf("%v has read its input", args) }}
		require.Zero(t, cli.Run(t.Context(), args, s), errs.String())
	}
	require.Equal(t, 1, d.count("payload = 'null' and lane = 'urgent'"))
}

// A quiet input calls a function when it is read, and contains nothing until it is closed.
type quiet struct {
	io.Reader
	read func()
}

func (q quiet) Read(p []byte) (int, error) {
	q.read()
	return q.Reader.Read(p)
}

// An interrupt ends enqueue while it waits for its input.
func TestAnInterruptEndsTheWaitForAPayload(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	in, writer := io.Pipe()
	ctx, cancel := context.WithCancel(t.Context())
	var out, errs strings.Builder
	s := d.streams(&out, &errs)
	s.In = quiet{in, cancel}
	require.Equal(t, 130, cli.Run(ctx, []string{"enqueue", "t", "-"}, s), errs.String())
	require.NoError(t, writer.Close())
	require.Zero(t, d.count("true"))
}
