package terminal

import (
	"fmt"
	"strings"
	"time"
)

// A Bar shows the progress of a long change on a terminal.
type Bar struct {
	p     *Printer
	last  time.Time
	drawn bool
}

// Bar returns a progress bar.
func (p *Printer) Bar() *Bar { return &Bar{p: p} }

// Show draws the bar, at most ten times per second.
func (b *Bar) Show(done float64, text string) {
	if !b.p.ErrTTY || time.Since(b.last) < 100*time.Millisecond {
		return
	}
	b.last = time.Now()
	b.drawn = true
	const width = 30
	full := int(min(max(done, 0), 1) * width)
	fmt.Fprintf(b.p.Err, "\r[%s%s] %3.0f %%  %s\x1b[K", strings.Repeat("=", full), strings.Repeat(" ", width-full), min(max(done, 0), 1)*100, text)
}

// Clear removes the bar, so that the result appears in its place.
func (b *Bar) Clear() {
	if b.drawn {
		fmt.Fprint(b.p.Err, "\r\x1b[K")
	}
}
