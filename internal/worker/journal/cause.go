package journal

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/payload"
)

// An error cannot be stored, but the answers of errors.Is can. A cause lists a digest of the type and the text of each
// error in a tree, separated by blanks. A target matches if its digest is listed. So two errors with one type and one text
// match each other. No stored fact separates that case from a true match, after which a handler may return early.
//
// A cause is open if the absence of a digest proves nothing, for example because an error has its own method Is. The
// empty cause of a row of schema version 32 is also open. So is that of a call whose context was cancelled: the
// handler has acted on the error of the sibling that has cancelled it.

const (
	openCause      = "?"
	cancelledCause = "!"
	maxDigests     = 32 // of one cause
)

// causeOf returns the cause of an error. cancelled reports that the context of the call was cancelled.
func causeOf(err error, cancelled bool) string {
	if replayed, ok := err.(*replayedError); ok {
		return replayed.cause
	}
	var words []string
	closed := false
	loop.Examine(func() { words, closed = digestsOf(err) })
	if cancelled || !closed {
		words = append(words, openCause)
	}
	if cancelled {
		words = append(words, cancelledCause)
	}
	return strings.Join(words, " ")
}

func wasCancelled(cause string) bool { return strings.HasSuffix(cause, cancelledCause) }

// digestsOf returns the digests of the errors in a tree. closed reports that errors.Is matches no other error.
func digestsOf(root error) (digests []string, closed bool) {
	closed = true
	for rest := []error{root}; len(rest) > 0; rest = rest[1:] {
		err := rest[0]
		if err == nil {
			continue
		}
		if len(digests) == maxDigests {
			return digests, false
		}
		digests = append(digests, digestOf(err))
		if _, own := err.(interface{ Is(error) bool }); own {
			closed = false
		}
		switch e := err.(type) {
		case interface{ Unwrap() error }:
			rest = append(rest, e.Unwrap())
		case interface{ Unwrap() []error }:
			rest = append(rest, e.Unwrap()...)
		}
	}
	return digests, closed
}

func digestOf(err error) string {
	return fmt.Sprintf("%.8x", sha256.Sum256(fmt.Appendf(nil, "%T %s", err, payload.ErrorText(err))))
}

// matches returns the answer of errors.Is for an error with the cause, and reports whether that answer is certain.
func matches(cause string, target error) (is, certain bool) {
	words := strings.Fields(cause)
	if slices.Contains(words, digestOf(target)) {
		return true, true
	}
	return false, cause != "" && !slices.Contains(words, openCause)
}
