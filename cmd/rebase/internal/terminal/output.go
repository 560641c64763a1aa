package terminal

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
)

// An OutputPrinter prints the pieces of a job's output as they arrive.
type OutputPrinter struct {
	p        *Printer
	headings io.Writer
	previous rebase.Output
	inLine   bool // the printed text does not end with a line break
}

// OutputPrinter returns a printer that writes the runs and steps to headings.
func (p *Printer) OutputPrinter(headings io.Writer) *OutputPrinter {
	return &OutputPrinter{p: p, headings: headings}
}

type outputRecord struct {
	Run     int       `json:"run"`
	Step    *string   `json:"step"`
	At      time.Time `json:"at"`
	Text    string    `json:"text"`
	Dropped int64     `json:"dropped"`
}

// Print prints a piece, and flushes it.
func (o *OutputPrinter) Print(piece rebase.Output) error {
	if o.p.JSON {
		if err := o.p.PrintJSON(outputRecord{piece.Run, OrNull(piece.Step), piece.At, piece.Text, piece.Dropped}); err != nil {
			return err
		}
		return o.p.Out.Flush()
	}
	if heading := words.OutputHeading(o.previous, piece); heading != "" {
		o.Close()
		fmt.Fprintln(o.headings, "-- "+heading)
	}
	o.previous = piece
	o.inLine = !strings.HasSuffix(piece.Text, "\n")
	_, _ = o.p.Out.Write(format.Visible([]byte(strings.ReplaceAll(piece.Text, "\r\n", "\n")))) // Flush returns the error
	return o.p.Out.Flush()
}

// PrintEnd prints the status in which the job has ended, as a last heading.
func (o *OutputPrinter) PrintEnd(status rebase.Status) {
	if !o.p.JSON {
		o.Close()
		fmt.Fprintln(o.headings, "-- "+string(status))
	}
}

// Close ends an unfinished line.
func (o *OutputPrinter) Close() {
	if o.inLine {
		fmt.Fprintln(o.p.Out)
		_ = o.p.Out.Flush() // the next Flush returns the same error
	}
	o.inLine = false
}
