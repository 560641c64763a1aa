package format

import (
	"fmt"

	"github.com/rebasejobs/rebase"
)

// The words between the pieces of a job's output. The dashboard and the command line use the same ones.

// OutputHeading returns the words that precede a piece, or "" if it continues the previous one. Before the first piece,
// previous is the zero value.
func (s Style) OutputHeading(previous, piece rebase.Output) string {
	if piece.Run == previous.Run && piece.Step == previous.Step && piece.Dropped == 0 {
		return ""
	}
	heading := fmt.Sprint("run ", piece.Run)
	if piece.Step != "" {
		heading += ", step " + s.Name(piece.Step)
	}
	if piece.Dropped > 0 {
		heading += "; " + Plural(int(piece.Dropped), "byte") + " dropped before this"
	}
	return heading
}
