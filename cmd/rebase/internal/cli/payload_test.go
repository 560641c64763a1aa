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
		d.stdin, d.piped = input, true
		d.ok("enqueue", "t")
		d.piped = false
		d.ok("enqueue", "t", "-")
	}
	d.ok("enqueue", "t", "\ufeff"+text)
	require.Equal(t, 2*len(inputs)+1, d.count(`payload = '`+text+`'`))
	require.Equal(t, 2*len(inputs)+1, d.count("true"))
}

func TestRefusedPayloadsNameTheCauseAndTheRightForm(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	file := filepath.Join(t.TempDir(), "payload")
	require.NoError(t, os.WriteFile(file, []byte("{}"), 0o600))
	const redirect = "this is the name of a file. To send its content, redirect it: rebase enqueue TASK < FILE\n"
	for _, c := range [][2]string{
		{file, redirect}, {"payload.json", redirect}, {"@payload.json", redirect}, {"@-", redirect},
		{`{“to”: 1}`, `typographic quotation mark. JSON needs the plain one: "`},
		{`{'to': 1}`, `JSON needs double quotation marks: "`},
		{"{\"to\": \"Zo\xeb\"}", "invalid UTF-8 at byte 10 ($[\"to\"]): save the file as UTF-8\n"},
	} {
		require.Contains(t, d.fails(2, "enqueue", "t", c[0]), c[1])
	}
	d.piped = true
	for _, c := range [][2]string{
		{inUTF16(binary.LittleEndian, "\ufeff{}") + "x", "something follows the JSON value"},
		{inUTF16(binary.LittleEndian, "{}"), "at byte 1"},
		{"\ufeff{\"to\": \"Zo\xeb\"}", "save the file as UTF-8"},
		{`{"to": ada}`, `payload: unexpected 'a' at byte 7 ($["to"])`},
	} {
		d.stdin = c[0]
		require.Contains(t, d.fails(2, "enqueue", "t"), c[1])
	}
	require.Zero(t, d.count("true"))
}

func TestTheRefusalOfAFileOfJobsNamesTheRecipe(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.piped = true
	const recipe, line = `"Enqueue a file of jobs" in docs/reference/sql.md`, `{"email": "ada@example.org"}` + "\n"
	for name, file := range map[string]string{
		"CSV": "email,name\nada@example.org,Ada\n", "CSV with quotes": `"email","name"` + "\n", "JSON Lines": line + line,
		"more than a payload": "[" + strings.Repeat(line+",", 50_000) + "1]", "more than is read": strings.Repeat(line, 80_000),
	} {
		d.stdin = file
		require.Contains(t, d.fails(2, "enqueue", "t"), recipe, name)
		require.Contains(t, d.fails(2, "enqueue", "t", "-"), recipe, name)
	}
	d.stdin = strings.Repeat(line, 80_000)
	require.NotContains(t, d.fails(2, "signal", "1", "approved", "-"), recipe)
	d.stdin = "{\n\"to\": ada\n}"
	require.NotContains(t, d.fails(2, "enqueue", "t"), recipe, "one payload with a mistake")
	require.Zero(t, d.count("true"))
}

// In a loop over a list, each command can read the rest of the list. The same applies to a script that the shell reads from
// a pipe. If a command used such lines as a payload, they would be lost without a message.
func TestTheRestOfAListIsNoPayload(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.piped = true
	for _, d.stdin = range []string{"2\n", "2\n3\n", "systemctl restart shop\n", "\n"} {
		require.Contains(t, d.fails(2, "enqueue", "t"), "Add the argument - to send it, or < /dev/null for a job without a payload")
	}
	require.Zero(t, d.count("true"))
	d.ok("enqueue", "t", `{"id": 1}`)
	require.Equal(t, 1, d.count(`payload = '{"id": 1}'`), "an argument comes first")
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
	for _, args := range [][]string{{"enqueue", "t", "-"}, {"enqueue", "t"}} {
		in, writer := io.Pipe()
		ctx, cancel := context.WithCancel(t.Context())
		var out, errs strings.Builder
		s := d.streams(&out, &errs)
		s.In, s.InPiped = quiet{in, cancel}, true
		require.Equal(t, 130, cli.Run(ctx, args, s), errs.String())
		require.NoError(t, writer.Close())
	}
	require.Zero(t, d.count("true"))
}

// Java and "docker exec -i" leave the input of a command open. The job is then enqueued without a payload.
func TestEnqueueDoesNotWaitForAnInputThatStaysSilent(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	in, writer := io.Pipe()
	defer func() { require.NoError(t, writer.Close()) }()
	var out, errs strings.Builder
	s := d.streams(&out, &errs)
	s.In, s.InPiped = in, true
	require.Zero(t, cli.Run(t.Context(), []string{"enqueue", "t"}, s))
	require.Contains(t, errs.String(), "note: standard input was empty for 5s, so the payload is null.")
	require.Equal(t, 1, d.count("payload = 'null'"))
}
