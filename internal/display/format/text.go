package format

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// Visible replaces characters that have no width, control a terminal or change the direction of text by their escapes.
func Visible(page []byte) []byte {
	if utf8.Valid(page) && bytes.IndexFunc(page, unsafe) < 0 {
		return page
	}
	out := make([]byte, 0, len(page)+64)
	for i := 0; i < len(page); {
		r, size := utf8.DecodeRune(page[i:])
		switch {
		case r == utf8.RuneError && size == 1:
			out = fmt.Appendf(out, `\x%02x`, page[i])
		case !unsafe(r):
			out = append(out, page[i:i+size]...)
		case r < 0x100:
			out = fmt.Appendf(out, `\x%02x`, r)
		default:
			out = fmt.Appendf(out, `\u%04x`, r)
		}
		i += size
	}
	return out
}

func unsafe(r rune) bool {
	switch {
	case r == '\n', r == '\t':
		return false
	case unicode.IsControl(r), r == 0x061c, r == 0x200b, r == 0x200e, r == 0x200f, r == 0x2060, r == 0xfeff:
		return true
	}
	embedsDirection := r >= 0x202a && r <= 0x202e
	isolatesDirection := r >= 0x2066 && r <= 0x2069
	separatesLines := r == 0x2028 || r == 0x2029
	return embedsDirection || isolatesDirection || separatesLines
}

// plainWord matches a word that a shell reads unchanged.
var plainWord = regexp.MustCompile(`^[\w.,:/=+@%-]+$`)

// ShellWord formats an argument so that a POSIX shell reads the same text. The result is one line, which Visible does
// not change.
func ShellWord(s string) string {
	if plainWord.MatchString(s) {
		return s
	}
	if string(Visible([]byte(s))) == s && !strings.ContainsAny(s, "\n\t") {
		return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
	}
	var b strings.Builder
	for _, c := range []byte(s) {
		if c < ' ' || c >= 0x7f || c == '\'' || c == '\\' {
			fmt.Fprintf(&b, `\%03o`, c)
		} else {
			b.WriteByte(c)
		}
	}
	return "$'" + b.String() + "'"
}

var lastWord = regexp.MustCompile(`\s+\S{0,20}$`)

// Short cuts a text to at most n characters. It cuts between words, unless the last one is very long.
func Short(n int, s string) string {
	for i := range s {
		n--
		if n < 0 {
			return lastWord.ReplaceAllString(s[:i], "") + "…"
		}
	}
	return s
}

// A Piece is a part of a JSON text. Strings are isolated, because they may run from right to left.
type Piece struct {
	Text   string
	Quoted bool
}

var quoted = regexp.MustCompile(`"(?:[^"\\]|\\.)*"?`)

// Pieces formats a JSON text. It cuts a text that is longer than limit bytes, and reports this.
func Pieces(raw json.RawMessage, limit int) (list []Piece, cut bool) {
	if raw == nil {
		return nil, false
	}
	text := Indent(raw)
	if cut = len(text) > limit; cut {
		text = strings.ToValidUTF8(text[:limit], "")
	}
	end := 0
	for _, at := range quoted.FindAllStringIndex(text, -1) {
		list = append(list, Piece{text[end:at[0]], false}, Piece{text[at[0]:at[1]], true})
		end = at[1]
	}
	return append(list, Piece{text[end:], false}), cut
}

// Indent formats a JSON text with one value in each line. It returns other texts unchanged.
func Indent(raw json.RawMessage) string {
	var b bytes.Buffer
	if json.Indent(&b, raw, "", "  ") != nil {
		return string(raw)
	}
	return b.String()
}

// maxIndented is the maximum size of an indented text in a form. The indentation of a large value could exceed the
// limit of the request that sends it back.
const maxIndented = 1 << 20

// Editable formats a JSON text for a form.
func Editable(raw json.RawMessage) string {
	text := Indent(raw)
	if len(text) > maxIndented {
		text = string(raw)
	}
	return VisibleJSON(text)
}

// VisibleJSON returns a JSON text with the same value that contains no character that Visible would change.
func VisibleJSON(text string) string {
	var out strings.Builder
	for _, r := range text {
		if unsafe(r) { // it is inside a string
			fmt.Fprintf(&out, `\u%04x`, r)
		} else {
			out.WriteRune(r)
		}
	}
	return out.String()
}

var clock = regexp.MustCompile(`(since|until|at) (\d{4}-\d\d-\d\d \d\d:\d\d:\d\dZ)`)

// Relative replaces the times in a sentence of rebase.Explanation by ages. An error, which follows a colon, stays as it
// is.
func Relative(now time.Time, sentence string) string {
	own, _, _ := strings.Cut(sentence, ": ")
	return clock.ReplaceAllStringFunc(own, func(match string) string {
		word, text, _ := strings.Cut(match, " ")
		t, err := time.Parse("2006-01-02 15:04:05Z", text)
		switch age := Age(now.Sub(t)); {
		case err != nil:
			return match
		case word == "since":
			return "for " + age
		case word == "until":
			return "for " + age + " more"
		default:
			return age + " ago"
		}
	}) + sentence[len(own):]
}

// clause matches a sentence at its first semicolon or colon outside of quotes.
var clause = regexp.MustCompile(`(?s)^((?:"(?:[^"\\]|\\.)*"|[^"])*?)([;:]) ([a-z]?)(.*)`)

// Headline returns the first clause of a sentence of rebase.Explanation, and the other clauses as sentences. An error,
// which follows a colon, stays as it is.
func Headline(sentence string) (first, rest string) {
	m := clause.FindStringSubmatch(sentence)
	if m == nil {
		return sentence, ""
	}
	if m[2] == ":" {
		return m[1] + ":", m[3] + m[4]
	}
	second, rest := Headline(strings.ToUpper(m[3]) + m[4])
	if !strings.HasSuffix(second, ":") {
		second += "."
	}
	return m[1], strings.TrimSpace(second + " " + rest)
}

// JSONFault describes the first syntax error of a typed text, with its line and column. It returns "" for valid JSON.
func JSONFault(text string) string {
	// With the added blank, the error of an incomplete text is after its end.
	syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal([]byte(text+" "), new(json.RawMessage)))
	if !ok {
		return ""
	}
	at := min(max(int(syntax.Offset)-1, 0), len(text))
	for 0 < at && at < len(text) && !utf8.RuneStart(text[at]) { // the offset can be within a character
		at--
	}
	lines := strings.Split(text[:at], "\n")
	place := fmt.Sprintf("line %d, column %d", len(lines), utf8.RuneCountInString(lines[len(lines)-1])+1)
	switch r, size := utf8.DecodeRuneInString(text[at:]); {
	case size == 0:
		return "the text ends too early, at " + place
	case strings.ContainsRune("“”„‟«»", r):
		return fmt.Sprintf(`%s has %c, a typographic quotation mark. JSON needs the plain one: "`, place, r)
	case strings.ContainsRune("'‘’‚", r):
		return fmt.Sprintf(`%s has %c, but JSON needs double quotation marks: "`, place, r)
	default:
		return fmt.Sprintf("%s has an unexpected %q", place, r)
	}
}
