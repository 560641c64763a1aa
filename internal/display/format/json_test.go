package format_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/display/format"
)

func TestAFaultOfJSONHasItsLineItsColumnAndItsCharacter(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		`{"to": "“Zoë”"}`:       "",
		"{\n  \"Zoë\": ü}":      "line 2, column 10 has an unexpected 'ü'",
		"{\n\n“to”: 1}":         `line 3, column 1 has “, a typographic quotation mark. JSON needs the plain one: "`,
		`{'to': 1}`:             `line 1, column 2 has ', but JSON needs double quotation marks: "`,
		`[1,]`:                  "line 1, column 4 has an unexpected ']'",
		"\"two\nlines\"":        `line 1, column 5 has an unexpected '\n'`,
		"{\"to\":\n  [1, \"a\"": "the text ends too early, at line 2, column 10",
		"":                      "the text ends too early, at line 1, column 1",
	} {
		require.Equal(t, want, format.JSONFault(text), text)
	}
}
