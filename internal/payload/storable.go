package payload

// The text of an error or a panic is changed as little as possible, so that it can be stored. PostgreSQL rejects NUL
// and invalid UTF-8, and one rejected row would delay a whole batch of results. The invariant: the returned text can be
// stored, has at most the given number of characters, and ends with a mark if it was cut. These functions never panic,
// whatever the methods of the value do.

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"
)

// maxErrorText is the limit of last_error, in characters.
const maxErrorText = 4000

// Storable returns s with ␀ instead of each NUL and U+FFFD instead of each byte that is not UTF-8, cut to limit
// characters. A text that was cut ends with a mark that contains its length. The mark counts towards the limit, and is
// left out if the limit is too small for it. Storable reads little more than limit characters of s.
func Storable(s string, limit int) string {
	var mark string
	if end := runePrefix(s, limit); end < len(s) {
		mark = fmt.Sprintf("… (cut, %d bytes in all)", len(s))
		if keep := limit - utf8.RuneCountInString(mark); keep >= 0 {
			end = runePrefix(s, keep)
		} else {
			mark = ""
		}
		s = s[:end]
	}
	// Map writes U+FFFD for invalid bytes.
	return strings.Map(func(r rune) rune {
		if r == 0 {
			return '␀'
		}
		return r
	}, s) + mark
}

// runePrefix returns the length in bytes of the first n characters of s.
func runePrefix(s string, n int) int {
	if len(s) <= n {
		return len(s)
	}
	for i := range s {
		if n <= 0 {
			return i
		}
		n--
	}
	return len(s)
}

// ErrorText returns the text for last_error. If the Error method panics, as that of a nil pointer often does, the text
// reports the panic. An error without a text gets one, because an empty last_error would mean that there was no error.
func ErrorText(err error) (text string) {
	if err == nil {
		return ""
	}
	defer func() {
		if r := recover(); r != nil {
			text = Storable(fmt.Sprintf("%T: its Error method panicked: %s", err, PanicText(r)), maxErrorText)
		}
	}()
	if text = Storable(err.Error(), maxErrorText); text == "" {
		text = Storable(fmt.Sprintf("%T without a text", err), maxErrorText)
	}
	return text
}

// PanicText formats the value of a panic. Formatting calls the value's own methods, which may panic as well.
func PanicText(v any) (text string) {
	defer func() {
		if recover() != nil {
			text = fmt.Sprintf("a value of type %T that can't be formatted", v)
		}
	}()
	if err, ok := v.(error); ok {
		return err.Error()
	}
	return fmt.Sprint(v)
}

// IDList returns the first ten ids and the number of the others.
func IDList(ids []int64) string {
	var b strings.Builder
	for i, id := range ids {
		if i == 10 {
			fmt.Fprintf(&b, " and %d more", len(ids)-i)
			break
		}
		if i > 0 {
			b.WriteString(", ")
		}
		b.WriteString(strconv.FormatInt(id, 10))
	}
	return b.String()
}
