package format

// Build tools write colours and progress bars for a terminal. This file turns such output into plain lines:
//
//   - Terminal sequences are dropped. An unfinished or overlong one is kept as text, so it hides nothing.
//   - Text after a carriage return replaces its line. If that line has been taken, the text begins a new one.
//   - All other control characters become escapes.
//
// The result contains no command for a terminal, so it only grows. Each run and step is a stream of its own, whose
// pieces can be cut anywhere.

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/rebasejobs/rebase"
)

// maxSequence is the maximum length of a terminal sequence, in bytes. A link can contain a long address.
const maxSequence = 4096

// The beginnings of the sequences that follow ESC. None contains a line break.
const (
	controlSequence = `\[[0-?]*[ -/]*`      // CSI: colours, and moves of the cursor
	systemCommand   = `\][^\x00-\x1f\x7f]*` // OSC: links and titles
	characterSet    = `[()]`                // tput sgr0 sends it
)

var (
	// wholeSequence also matches the single characters that save or move the cursor, or reset the terminal.
	wholeSequence = regexp.MustCompile(`^\x1b(?:` + controlSequence + `[@-~]|` + systemCommand + `(?:\a|\x1b\\)|` + characterSet + `[0-9A-Z]|[78=>Mc])`)
	begunSequence = regexp.MustCompile(`^\x1b(?:` + controlSequence + `|` + systemCommand + `\x1b?|` + characterSet + `)?$`)
)

// carriageReturns move the cursor to the first column. Programs for Node.js use the sequences.
var carriageReturns = []string{"\r", "\x1b[G", "\x1b[0G", "\x1b[1G"}

// A Log makes the output of one job readable. The zero value is ready for use.
type Log struct {
	streams map[source]*stream
	order   []*stream // by their first pieces
	done    []*stretch

	// The last line.
	writer    *stream // whose line it is; nil before the first text
	untaken   int     // its length at the end of done
	lineTaken bool    // Take has returned its beginning
	returned  bool    // a carriage return follows it
}

type source struct {
	run  int
	step string
}

// A stream is the state of one run and step between its pieces.
type stream struct {
	piece       rebase.Output // the latest
	begun       string        // the beginning of a sequence
	interrupted bool          // the Log has ended its last line, so its own line break is redundant
}

// A stretch is a piece for Take.
type stretch struct {
	rebase.Output
	text []byte
}

// Add reads the next piece.
func (l *Log) Add(piece rebase.Output) {
	s := l.streamOf(piece)
	if piece.Dropped > 0 { // the missing text can belong to any stream
		l.End()
		l.writer = s
		l.done = append(l.done, &stretch{Output: piece})
	}
	s.piece = piece
	s.piece.Dropped = 0
	s.begun = l.read(s, s.begun+piece.Text, true)
}

// End ends the unfinished sequences and the last line.
func (l *Log) End() {
	for _, s := range l.order {
		s.begun = l.read(s, s.begun, false)
	}
	l.interrupt()
}

// Take returns the readable text that it has not returned yet, including an unfinished line. Each run and step begins in
// a new line. A piece without text only reports dropped bytes.
func (l *Log) Take() (pieces []rebase.Output) {
	for _, s := range l.done {
		s.Text = string(s.text)
		pieces = append(pieces, s.Output)
	}
	l.lineTaken = l.inLine()
	l.untaken = 0
	l.done = nil
	return pieces
}

func (l *Log) streamOf(piece rebase.Output) *stream {
	key := source{piece.Run, piece.Step}
	if l.streams == nil {
		l.streams = map[source]*stream{}
	}
	if l.streams[key] == nil {
		l.streams[key] = &stream{}
		l.order = append(l.order, l.streams[key])
	}
	return l.streams[key]
}

// read interprets text. If the stream continues, it returns the sequence that the text leaves unfinished.
func (l *Log) read(s *stream, text string, continues bool) (begun string) {
	for text != "" {
		if continues && len(text) < maxSequence && begunSequence.MatchString(text) {
			return text
		}
		token, isSequence := firstToken(text)
		text = text[len(token):]
		switch {
		case token == "\n":
			l.breakLine(s)
		case slices.Contains(carriageReturns, token):
			l.returned = l.returned || l.writer == s
		case !isSequence:
			l.write(s, token)
		}
	}
	return ""
}

// firstToken returns a terminal sequence, a line break, a carriage return, or the text before the next of these.
func firstToken(text string) (token string, isSequence bool) {
	if text[0] == '\x1b' {
		if sequence := wholeSequence.FindString(text[:min(len(text), maxSequence)]); sequence != "" {
			return sequence, true
		}
	}
	end := strings.IndexAny(text, "\n\r\x1b")
	if end < 0 {
		return text, false
	}
	return text[:max(end, 1)], false
}

func (l *Log) write(s *stream, text string) {
	l.turnTo(s)
	if l.returned {
		l.replaceLine()
	}
	s.interrupted = false
	l.extendLine(Visible([]byte(text)))
}

func (l *Log) breakLine(s *stream) {
	if s.interrupted {
		s.interrupted = false
		return
	}
	l.turnTo(s)
	l.endLine()
}

// turnTo gives the last line to a stream.
func (l *Log) turnTo(s *stream) {
	if l.writer != s {
		l.interrupt()
		l.writer = s
	}
}

// interrupt ends a line that its stream has not ended.
func (l *Log) interrupt() {
	if l.inLine() {
		l.writer.interrupted = true
		l.endLine()
	}
}

func (l *Log) inLine() bool { return l.untaken > 0 || l.lineTaken }

func (l *Log) replaceLine() {
	l.returned = false
	if l.lineTaken {
		l.endLine()
	} else if l.untaken > 0 {
		last := l.done[len(l.done)-1]
		last.text = last.text[:len(last.text)-l.untaken]
		l.untaken = 0
	}
}

func (l *Log) endLine() {
	l.extendLine([]byte{'\n'})
	l.untaken = 0
	l.lineTaken = false
	l.returned = false
}

// extendLine keeps the untaken part of a line in one stretch, which has the time of the piece in which it began.
func (l *Log) extendLine(text []byte) {
	if piece := l.writer.piece; l.untaken == 0 && !l.lastIsOf(piece) {
		l.done = append(l.done, &stretch{Output: piece})
	}
	last := l.done[len(l.done)-1]
	last.text = append(last.text, text...)
	l.untaken += len(text)
}

// lastIsOf reports whether a line that begins in the piece belongs to the last stretch. An empty stretch takes any line of
// its stream.
func (l *Log) lastIsOf(piece rebase.Output) bool {
	if len(l.done) == 0 {
		return false
	}
	last := l.done[len(l.done)-1]
	sameStream := last.Run == piece.Run && last.Step == piece.Step
	return sameStream && (len(last.text) == 0 || last.At.Equal(piece.At))
}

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
