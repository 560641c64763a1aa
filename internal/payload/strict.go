package payload

// json.Marshal replaces each byte that is not UTF-8 with U+FFFD, and its errors have no place. So after an error, or if
// its output contains U+FFFD, the value is encoded again by the same rules, but without that replacement.

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
)

// strictFault returns the first fault of v with its place, or "". It calls the methods of the value once more, and
// cannot see the bytes that such a method has already replaced.
func strictFault(v any) (reason string) {
	defer reportPanic(&reason)
	e := jsontext.NewEncoder(io.Discard, json.DefaultOptionsV1(), jsontext.AllowInvalidUTF8(false))
	err := jsonv2.MarshalEncode(e, v)
	if err == nil {
		return ""
	}
	if m, ok := errors.AsType[*json.MarshalerError](err); ok && m.Type == reflect.TypeFor[*json.Number]() {
		return placeOf(e) + ": a json.Number that holds no number" // its own error quotes the value
	}
	return placeOf(e) + ": " + Storable(ErrorText(err), maxReason)
}

// pathTo returns the place at which the valid beginning of a JSON text ends. The number of a byte does not help the
// author of a Go value.
func pathTo(beginning []byte) string {
	d := jsontext.NewDecoder(bytes.NewReader(beginning), json.DefaultOptionsV1())
	for {
		if _, err := d.ReadToken(); err != nil {
			return placeOf(d)
		}
	}
}

// A coder is an encoder or a decoder of jsontext.
type coder interface {
	StackDepth() int
	StackIndex(int) (jsontext.Kind, int64)
	StackPointer() jsontext.Pointer
}

// placeOf returns the path of the coder's next value, such as $["users"][3]["name"]. Before a key, it returns the path
// of the object.
func placeOf(c coder) string {
	var path strings.Builder
	path.WriteString("$")
	keys := slices.Collect(c.StackPointer().Tokens())
	for level := 1; level <= c.StackDepth(); level++ {
		kind, begun := c.StackIndex(level) // an object counts its keys and its values
		innermost := level == c.StackDepth()
		switch {
		case kind == jsontext.KindBeginArray && innermost:
			fmt.Fprintf(&path, "[%d]", begun)
		case kind == jsontext.KindBeginArray:
			fmt.Fprintf(&path, "[%d]", begun-1)
		case !innermost || begun%2 == 1:
			fmt.Fprintf(&path, "[%.60q]", keys[level-1])
		}
	}
	return Storable(path.String(), maxReason)
}
