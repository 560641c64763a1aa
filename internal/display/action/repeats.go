package action

import (
	"context"
	"fmt"
	"net/url"
	"slices"

	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/details"
)

// The advice for the retry of a job that would fail in the same way: after a late approval, or after a refund.

const (
	examinedRepeats = 1000 // jobs of a preview
	namedTimeouts   = 3    // jobs that get a step
)

// RepeatNotes returns notes if some of the jobs would get the same timeout or failure again. Such a retry does no harm,
// so there is no warning if the jobs cannot be read.
func RepeatNotes(ctx context.Context, pool pg.Pool, ids []int64) (notes []Note) {
	ctx, cancel := context.WithTimeout(ctx, forecastTime*bridge.Slack)
	defer cancel()
	list, _ := details.Repeats(ctx, pool, ids[:min(len(ids), examinedRepeats)])
	kept := func(r details.Repeat) bool { return !r.Timeout }
	if i := slices.IndexFunc(list, kept); i >= 0 {
		notes = append(notes, Note{Topic: "failure", Text: fmt.Sprintf("Job %d has acted on the failure of its step %q, for example with a refund. "+
			"A retry keeps that failure, so the job fails again. If its work is still wanted, enqueue a new job.", list[i].Job, format.Short(60, list[i].Name))})
	}
	if list = slices.DeleteFunc(list, kept); len(list) == 0 {
		return notes
	}
	first := list[0]
	text := fmt.Sprintf("Job %d has failed after the timeout of its wait %q. A retry gets the same timeout", first.Job, format.Short(60, first.Name))
	if first.Signalled {
		text += ", although the signal has arrived since"
	}
	text += ". "
	if len(list) > 1 {
		text += fmt.Sprintf("At least %d jobs have failed after a timeout. ", len(list))
	}
	note := Note{Topic: "timeout", Text: text + "Unless you have handled the timeout, for example with a refund, first let the job wait again."}
	for _, t := range list[:min(len(list), namedTimeouts)] {
		note.Steps = append(note.Steps, Step{
			Args:    fmt.Sprintf("edit %d --forget-step %s", t.Job, format.ShellWord(t.Name)),
			Button:  fmt.Sprint("Edit job ", t.Job),
			Address: selection.Link("edit", url.Values{"id": {fmt.Sprint(t.Job)}, "forget": {t.Name}}),
		})
	}
	return append(notes, note)
}
