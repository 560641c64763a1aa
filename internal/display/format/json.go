package format

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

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
