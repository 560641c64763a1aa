package action

import (
	"context"
	"fmt"
	"net/url"

	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/details"
)

// The advice for the retry of a job that has failed after the timeout of a wait, such as a late approval.

const (
	examinedTimeouts = 1000 // jobs of a preview
	namedTimeouts    = 3    // jobs that get a step
)

// TimeoutNotes returns a note if some of the jobs would get the same timeout again. Such a retry does no harm, so there
// is no warning if the jobs cannot be read.
func TimeoutNotes(ctx context.Context, pool pg.Pool, ids []int64) []Note {
	ctx, cancel := context.WithTimeout(ctx, forecastTime*bridge.Slack)
	defer cancel()
	list, err := details.Timeouts(ctx, pool, ids[:min(len(ids), examinedTimeouts)])
	if err != nil || len(list) == 0 {
		return nil
	}
	first := list[0]
	text := fmt.Sprintf("Job %d has failed after the timeout of its wait %q. A retry gets the same timeout", first.Job, format.Short(60, first.Wait))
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
			Args:    fmt.Sprintf("edit %d --forget-step %s", t.Job, format.ShellWord(t.Wait)),
			Button:  fmt.Sprint("Edit job ", t.Job),
			Address: selection.Link("edit", url.Values{"id": {fmt.Sprint(t.Job)}, "forget": {t.Wait}}),
		})
	}
	return []Note{note}
}
