package output

import (
	"bytes"
	"cmp"
	"unicode/utf8"
)

// A handler writes any bytes, and cuts them anywhere. PostgreSQL stores only valid UTF-8 without NUL. The invariant: the
// stored text does not depend on where the writes were cut.

// cutUnfinished splits off the last bytes of b if they are the beginning of a character.
func cutUnfinished(b []byte) (whole, unfinished []byte) {
	for i := len(b) - 1; i >= 0 && i > len(b)-utf8.UTFMax; i-- {
		if !utf8.RuneStart(b[i]) {
			continue
		}
		if !utf8.FullRune(b[i:]) {
			return b[:i], b[i:]
		}
		break
	}
	return b, nil
}

// storable returns b with each invalid byte and each NUL replaced by U+FFFD. It does not change b.
func storable(b []byte) []byte {
	if utf8.Valid(b) && bytes.IndexByte(b, 0) < 0 {
		return b
	}
	return bytes.Map(func(r rune) rune { return cmp.Or(r, utf8.RuneError) }, b)
}

// fitting returns the length of the longest beginning of a valid text that has at most room bytes, and cuts no character.
func fitting(text []byte, room int) int {
	if len(text) <= room {
		return len(text)
	}
	for room > 0 && !utf8.RuneStart(text[room]) {
		room--
	}
	return room
}
