package terminal

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/mattn/go-runewidth"
)

// Tables for terminals. Columns are aligned by the width of each character on a terminal, and the last column is cut at
// the edge. Cells contain text that is already escaped. Colours appear only on a terminal, and every coloured value is
// also readable without them.

// A style is a code of the terminal's "select graphic rendition".
type style string

const (
	plain  style = ""
	bold   style = "1"
	dim    style = "2"
	red    style = "31"
	green  style = "32"
	yellow style = "33"
	cyan   style = "36"
)

// paint colours a text if the terminal supports colours.
func (p *Printer) paint(s style, text string) string {
	if s == plain || text == "" || !p.OutTTY || p.Env("NO_COLOR") != "" || p.Env("TERM") == "dumb" {
		return text
	}
	return "\x1b[" + string(s) + "m" + text + "\x1b[0m"
}

// widths does not depend on the locale, so that the pictures in the documents are the same everywhere.
var widths = runewidth.Condition{StrictEmojiNeutral: true}

type cell struct {
	text  string
	style style
}

// A Table is printed in parts, so that a long listing does not need to be in memory. Its columns can become wider from
// part to part, but never narrower.
type Table struct {
	p *Printer
	// A heading that begins with ">" is for a column of numbers. One that ends with "?" is for a column that is left
	// out until it has a value. The headings are then printed again.
	heads []string
	rows  [][]cell
	wide  []int
	begun bool
}

func (p *Printer) table(heads ...string) *Table {
	return &Table{p: p, heads: heads, wide: make([]int, len(heads))}
}

// add appends a row of strings and cells.
func (t *Table) add(values ...any) {
	row := make([]cell, len(values))
	for i, v := range values {
		if c, ok := v.(cell); ok {
			row[i] = c
		} else {
			row[i] = cell{text: fmt.Sprint(v)}
		}
	}
	t.rows = append(t.rows, row)
}

// addToList appends a row of a listing that may be long.
func (t *Table) addToList(values ...any) {
	t.add(values...)
	if len(t.rows) == 200 {
		t.Flush()
	}
}

// Flush prints the rows that were added since the last flush.
func (t *Table) Flush() { t.flush(t.p.Out) }

func (t *Table) flush(w io.Writer) {
	if len(t.rows) == 0 {
		return
	}
	heads := make([]cell, len(t.heads))
	for i, h := range t.heads {
		if t.hidden(i) && slices.ContainsFunc(t.rows, func(row []cell) bool { return row[i].text != "" }) {
			t.heads[i] = strings.TrimSuffix(h, "?")
			t.begun = false
		}
		heads[i] = cell{strings.Trim(h, ">?"), bold}
	}
	rows := t.rows
	if !t.begun {
		rows = append([][]cell{heads}, rows...)
	}
	for _, row := range rows {
		for i, c := range row {
			t.wide[i] = max(t.wide[i], widths.StringWidth(c.text))
		}
	}
	for _, row := range rows {
		fmt.Fprintln(w, t.line(row))
	}
	t.begun = true
	t.rows = t.rows[:0]
}

func (t *Table) hidden(column int) bool { return strings.HasSuffix(t.heads[column], "?") }

func (t *Table) line(row []cell) string {
	var b strings.Builder
	at := 0
	last := len(row) - 1
	for last > 0 && row[last].text == "" {
		last-- // do not print spaces at the end of a line
	}
	for i, c := range row[:last+1] {
		if t.hidden(i) {
			continue
		}
		if i > 0 {
			b.WriteString("  ")
			at += 2
		}
		if i == len(t.heads)-1 {
			c.text = t.p.fit(c.text, at)
		}
		gap := strings.Repeat(" ", max(t.wide[i]-widths.StringWidth(c.text), 0))
		switch {
		case strings.HasPrefix(t.heads[i], ">"):
			b.WriteString(gap + t.p.paint(c.style, c.text))
		case i == last:
			b.WriteString(t.p.paint(c.style, c.text))
		default:
			b.WriteString(t.p.paint(c.style, c.text) + gap)
		}
		at += t.wide[i]
	}
	return b.String()
}

// fit cuts a text that begins at the given column at the edge of the terminal. If the output is not a terminal, the
// limit is a fixed width.
func (p *Printer) fit(text string, at int) string {
	room := 200
	if p.OutTTY {
		width, _ := p.Size()
		room = max(width-at, 10)
	}
	return widths.Truncate(text, room, "…")
}

// fields prints names and values, one per line, and skips empty values.
func (p *Printer) fields(pairs ...string) {
	wide := 0
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			wide = max(wide, len(pairs[i]))
		}
	}
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			fmt.Fprintf(p.Out, "%s  %s\n", p.paint(dim, fmt.Sprintf("%-*s", wide, pairs[i])), pairs[i+1])
		}
	}
}
