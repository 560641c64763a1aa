package format_test

import (
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
)

// logs has the readable form of texts. The names of programs are those that write them.
var logs = map[string]struct{ text, want string }{
	"colours":            {"\x1b[1mnpm\x1b[22m \x1b[38;5;208minfo\x1b[m ok\n", "npm info ok\n"},
	"line ends":          {"a\r\n\r\nb\r\r\nc\r\x1b[K\n", "a\n\nb\nc\n"},
	"git":                {"Cloning\ndeltas:  9%\rdeltas: 99%\rdeltas: 100%, done.\r\n", "Cloning\ndeltas: 100%, done.\n"},
	"cargo":              {"  Building [=>  ] 0/1     \r\x1b[K\x1b[1merror\x1b[0m\r\n", "error\n"},
	"pip":                {"\x1b[?25l\r\x1b[2K━╸ 1/2 MB\r\x1b[2K━━ 2/2 MB\n\x1b[?25h", "━━ 2/2 MB\n"},
	"npm":                {"⠙\x1b[1G\x1b[0K⠹\x1b[1G\x1b[0Kadded 2 packages\n", "added 2 packages\n"},
	"tput":               {"\x1b7\x1b[31mred\x1b(B\x1b[m\x1b8\n", "red\n"},
	"an unfinished bar":  {"1%\r2%\r", "2%\n"},
	"links and titles":   {"\x1b]0;títle\a\x1b]8;;https://example.org\x1b\\docs\x1b]8;;\x1b\\\n", "docs\n"},
	"other controls":     {"a\tb\b\a\u009b2J\u202e\x1bPq\n", "a\t" + `b\x08\x07\x9b2J\u202e\x1bPq` + "\n"},
	"a nested sequence":  {"\x1b\x1b[0m[2J", `\x1b[2J` + "\n"},
	"an open title":      {"\x1b]0;title\nnext\a\n", `\x1b]0;title` + "\n" + `next\x07` + "\n"},
	"an open colour":     {"\x1b[31\nnext\n", `\x1b[31` + "\nnext\n"},
	"an open last title": {"a\x1b]0;error\x1b", `a\x1b]0;error\x1b` + "\n"},
	"an overlong title":  {"\x1b]" + strings.Repeat("x", 5000) + "\a", `\x1b]` + strings.Repeat("x", 5000) + `\x07` + "\n"},
	"only sequences":     {"\x1b[0m\r", ""},
}

// cut returns pieces of a step with at most size characters.
func cut(step, text string, size int) (pieces []rebase.Output) {
	for runes := []rune(text); len(runes) > 0; runes = runes[min(size, len(runes)):] {
		at := time.Unix(int64(len(pieces)), 0)
		pieces = append(pieces, rebase.Output{Run: 1, Step: step, At: at, Text: string(runes[:min(size, len(runes))])})
	}
	return pieces
}

// readable passes pieces through a Log. A follower takes the text after each piece.
func readable(follows bool, pieces ...rebase.Output) (result []rebase.Output) {
	var log format.Log
	for _, piece := range pieces {
		log.Add(piece)
		if follows {
			result = append(result, log.Take()...)
		}
	}
	log.End()
	return append(result, log.Take()...)
}

func textOf(step string, pieces []rebase.Output) string {
	var b strings.Builder
	for _, piece := range pieces {
		if piece.Step == step {
			b.WriteString(piece.Text)
		}
	}
	return b.String()
}

func withHeadings(pieces []rebase.Output) string {
	var b strings.Builder
	var previous rebase.Output
	for _, piece := range pieces {
		if heading := format.Page.OutputHeading(previous, piece); heading != "" {
			b.WriteString("<" + heading + ">")
		}
		b.WriteString(piece.Text)
		previous = piece
	}
	return b.String()
}

func TestALogIsReadableWhereverItIsCut(t *testing.T) {
	t.Parallel()
	for name, c := range logs {
		for _, size := range []int{len(c.text), 7, 2, 1} {
			require.Equal(t, c.want, textOf("", readable(false, cut("", c.text, size)...)), "%s, in pieces of %d", name, size)
		}
	}
}

func TestAFollowerGetsAnUnfinishedLineAndTheLastStateOfABarInEachPiece(t *testing.T) {
	t.Parallel()
	var log format.Log
	for _, c := range [][2]string{
		{"The ans", "The ans"},
		{"wer\x1b[3", "wer"},
		{"1m.\r", "."},
		{"\n1%\r2%\r", "\n2%"},
		{"3%\r4", "\n4"},
		{"%\r5%\r", "%\n5%"},
		{"\n", "\n"},
	} {
		log.Add(rebase.Output{Run: 1, Text: c[0]})
		require.Equal(t, c[1], textOf("", log.Take()))
	}
}

func TestAnInterruptedStepKeepsTheLineBreaksOfItsLaterText(t *testing.T) {
	t.Parallel()
	got := readable(false,
		rebase.Output{Run: 1, Step: "a", Text: "one"},
		rebase.Output{Run: 1, Step: "b", Text: "make\n"},
		rebase.Output{Run: 1, Step: "a", Text: "two\nthree\n"})
	require.Equal(t, "one\ntwo\nthree\n", textOf("a", got))
}

func TestEachRunAndStepHasItsOwnSequencesAndLines(t *testing.T) {
	t.Parallel()
	for _, follows := range []bool{false, true} {
		got := readable(follows,
			rebase.Output{Run: 1, Step: "a", Text: "one\x1b[3"},
			rebase.Output{Run: 1, Step: "b", Text: "\rmake\r"},
			rebase.Output{Run: 2, Step: "a", Text: "1m\x1b]0;open"},
			rebase.Output{Run: 1, Step: "b", Text: "\n\r"},
			rebase.Output{Run: 2, Step: "a", Text: "\a more"},
			rebase.Output{Run: 1, Step: "a", Text: "1mtwo\x1b]0;last"},
			rebase.Output{Run: 1, Step: "b", Text: "end\n"})
		require.Equal(t, "<run 1, step “a”>one\n<run 1, step “b”>make\n<run 2, step “a”>1m more\n"+
			"<run 1, step “a”>two\n<run 1, step “b”>end\n<run 1, step “a”>\\x1b]0;last\n", withHeadings(got))
	}
}

func TestNoSequenceOrLineContinuesAcrossDroppedText(t *testing.T) {
	t.Parallel()
	got := readable(false,
		rebase.Output{Run: 1, Text: "before\x1b]0;"},
		rebase.Output{Run: 1, Text: "\rafter\a\n", Dropped: 5},
		rebase.Output{Run: 1, Text: "\x1b[0m", Dropped: 7})
	require.Equal(t, "<run 1>before\\x1b]0;\n<run 1; 5 bytes dropped before this>after\\x07\n<run 1; 7 bytes dropped before this>", withHeadings(got))
}

func FuzzLog(f *testing.F) {
	for _, c := range logs {
		f.Add(c.text, "\x1b[32mok\r\n", uint8(2))
	}
	f.Fuzz(func(t *testing.T, a, b string, size uint8) {
		const last = "\nthe last line\n"
		a = strings.ToValidUTF8(a, "?") + last
		ofA := cut("a", a, int(size)+1)
		whole := textOf("a", readable(false, cut("a", a, len(a))...))
		require.True(t, strings.HasSuffix(whole, last), "no sequence hides a later line")
		require.Equal(t, strings.Count(a, "\n"), strings.Count(whole, "\n"))
		require.Equal(t, whole, textOf("a", readable(false, ofA...)), "cuts change nothing")
		if !strings.ContainsAny(a, "\x1b\r") {
			require.Equal(t, string(format.Visible([]byte(a))), whole)
		}

		var mixed []rebase.Output
		ofB := cut("b", b, int(size)%7+1)
		for i, piece := range ofA {
			mixed = append(mixed, piece)
			if i < len(ofB) {
				mixed = append(mixed, ofB[i])
			}
		}
		for _, follows := range []bool{false, true} {
			pieces := readable(follows, mixed...)
			for i, piece := range pieces {
				require.NotEmpty(t, piece.Text)
				require.True(t, utf8.ValidString(piece.Text))
				require.False(t, strings.ContainsFunc(piece.Text, isCommand), "%q", piece.Text)
				if i+1 == len(pieces) || pieces[i+1].Step != piece.Step {
					require.True(t, strings.HasSuffix(piece.Text, "\n"), "a heading begins in a new line")
				}
			}
			// An interruption can add line breaks and states of a bar, but it loses nothing.
			rest := textOf("a", pieces)
			for _, r := range strings.ReplaceAll(whole, "\n", "") {
				var found bool
				_, rest, found = strings.Cut(rest, string(r))
				require.True(t, found)
			}
		}
	})
}

func isCommand(r rune) bool { return unicode.IsControl(r) && r != '\n' && r != '\t' }
