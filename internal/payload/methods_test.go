package payload_test

import (
	"encoding/json/jsontext"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/payload"
)

// A summary streams only the length of its text.
type summary struct {
	Text  string
	cache int
}

func (s summary) MarshalJSONTo(e *jsontext.Encoder) error {
	return e.WriteToken(jsontext.Int(int64(len(s.Text))))
}

type digest []byte

func (digest) AppendText(b []byte) ([]byte, error) { return append(b, "digest"...), nil }

type (
	appendedText struct{ text string }
	streamedText struct{ text string }
)

func (a appendedText) AppendText(b []byte) ([]byte, error) { return append(b, a.text...), nil }

func (s streamedText) MarshalJSONTo(e *jsontext.Encoder) error {
	return e.WriteToken(jsontext.String(s.text))
}

func TestTheMethodsOfJSONv2ReplaceTheEncodingOfTheirType(t *testing.T) {
	t.Parallel()
	long := summary{Text: strings.Repeat("\xff", 1000), cache: 1}
	raw, reason := payload.Encode([]any{long, "\ufffd"}, 100)
	require.Empty(t, reason, "the fields are neither measured nor checked")
	require.Equal(t, "[1000,\"\ufffd\"]", string(raw))

	raw, reason = payload.Encode(digest{1}, 0)
	require.Empty(t, reason, "it is not stored as base64")
	require.Equal(t, `"digest"`, string(raw))
}
