// The texts in spans. An exporter rejects a whole batch of spans if it is too large, or if one text is not UTF-8. So a
// span gets the text that the worker stores, but cut by bytes. These functions repeat those of the root module's
// internal/payload, because this module must compile with each version of the root module. A test compares the results.

package rebaseotel

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// The limits are in bytes.
const (
	maxMessage = 4000 // as in last_error, for ASCII
	maxStatus  = 500  // as in the log; with two whole texts in each span, a batch of 512 would exceed gRPC's 4 MiB
	maxStack   = 2048 // as in the SDK
	maxName    = 255
)

// guarded calls f, which calls methods of a user's error. If they panic or call runtime.Goexit, only f ends. The worker
// reports that when it reads the error.
func guarded(f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() { _ = recover() }()
		f()
	}()
	<-done
}

// errorText returns the whole text of err, or the reason why it has none.
func errorText(err error) string {
	text := "(its text could not be read)"
	guarded(func() {
		defer func() {
			if v := recover(); v != nil {
				text = fmt.Sprintf("%T: its Error method panicked: %s", err, panicText(v))
			}
		}()
		text = err.Error()
	})
	if text == "" {
		return fmt.Sprintf("%T without a text", err)
	}
	return text
}

// panicText formats the value of a panic. Formatting calls the value's own methods, which may also panic.
func panicText(v any) (text string) {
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

// exportable makes s safe for an exporter. It replaces each NUL with ␀, and each invalid byte with U+FFFD. If s is
// longer than limit bytes, it is cut, and ends with a mark that has its full length. Each character of that mark counts
// as one byte of the limit.
func exportable(s string, limit int) string {
	var mark string
	if len(prefix(s, limit)) < len(s) {
		mark = fmt.Sprintf("… (cut, %d bytes in all)", len(s))
		s = prefix(s, limit-utf8.RuneCountInString(mark))
	}
	return strings.Map(visible, s) + mark // Map writes U+FFFD for invalid bytes
}

func visible(r rune) rune {
	if r == 0 {
		return '␀'
	}
	return r
}

// prefix returns the first characters of s that need at most n bytes in a span.
func prefix(s string, n int) string {
	for i, r := range s {
		n -= utf8.RuneLen(visible(r))
		if n < 0 {
			return s[:i]
		}
	}
	return s
}
