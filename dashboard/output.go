package dashboard

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/pg"
)

// The output on the page of a job. It is not a part of the job, so Redact cannot remove anything from it, and only a user
// who may see everything sees it. The pages have no scripts, so the page of a running job reloads itself.

// shownOutput is the size of the newest text that the page shows, in bytes.
const shownOutput = 64 << 10

type output struct {
	Parts   []*outputPart
	Omitted int // bytes that are stored before the first part
}

// An outputPart is a stretch of text from one run and one step.
type outputPart struct {
	Heading string
	At      time.Time
	text    strings.Builder
}

func (p *outputPart) Text() string { return strings.ReplaceAll(p.text.String(), "\r\n", "\n") }

// readOutput shows nothing if the schema or the role cannot provide the output.
func (v *view) readOutput(ctx context.Context, p *jobPage) error {
	if !v.SeesAll() || p.Runs == 0 {
		return nil
	}
	var pieces []rebase.Output
	size := 0
	for piece, err := range v.Queue.Output(ctx, p.ID) {
		if _, unmigrated := errors.AsType[*rebase.SchemaError](err); unmigrated || pg.IsForbidden(err) {
			return nil
		}
		if err != nil {
			return err
		}
		pieces = append(pieces, piece)
		size += len(piece.Text)
	}
	o := &p.Output
	for len(pieces) > 1 && size-o.Omitted-len(pieces[0].Text) >= shownOutput {
		o.Omitted += len(pieces[0].Text)
		pieces = pieces[1:]
	}
	var previous rebase.Output
	for _, piece := range pieces {
		if heading := format.Page.OutputHeading(previous, piece); heading != "" || o.Parts == nil {
			o.Parts = append(o.Parts, &outputPart{Heading: heading, At: piece.At})
		}
		o.Parts[len(o.Parts)-1].text.WriteString(piece.Text)
		previous = piece
	}
	v.follows = p.State.Running && o.Parts != nil
	return nil
}
