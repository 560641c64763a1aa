package action

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/family"
)

// The warnings and the advice for a retry of parents and children. The verdict and the previews use the same sentences,
// so these do not assume that the operator has begun a retry.

// Families describes what Retry or Redrive does to the relatives of jobs.
type Families struct {
	family.Outlook
	Err error // why the relatives could not be read; nil if they were
}

// forecastTime is the maximum time by which the search for relatives delays an action.
const forecastTime = 2 * time.Second

// FamiliesOf returns the preview for the jobs. A failure only causes a warning.
func FamiliesOf(ctx context.Context, pool pg.Pool, ids []int64) Families {
	ctx, cancel := context.WithTimeout(ctx, forecastTime*bridge.Slack)
	defer cancel()
	o, err := family.Examine(ctx, pool, ids, rebase.StatsCap, false)
	return Families{o, err}
}

// Harms reports whether the retry may repeat work, or give a parent a failure that it need not get.
func (f Families) Harms() bool { return len(f.Continued)+len(f.Children) > 0 }

// Warnings returns clauses that complete the sentence "This …".
func (f Families) Warnings() []string {
	const risk = "may run a child whose parent has continued without it, or a parent without its children; "
	switch {
	case f.Err != nil:
		return []string{risk + "the relatives could not be checked"}
	case f.Partial:
		return []string{risk + "there are too many jobs to check them all"}
	}
	return nil
}

// A Note contains whole sentences, and the steps that they advise.
type Note struct {
	Topic   string // the dashboard's label; if "", "family"
	Text    string
	Steps   []Step
	Runbook string // the address of the runbook, if the operator must decide
}

// A Step is a command, and the dashboard's way to take it.
type Step struct {
	Args    string // of the program rebase
	Button  string
	Address string // of a page that asks before it changes jobs
}

const familyRunbook = "https://github.com/rebasejobs/rebase/blob/main/docs/operations/runbooks.md#parents-and-children-have-failed"

// Notes returns a note for each case that applies. Only the last one can have a step.
func (f Families) Notes() (notes []Note) {
	if len(f.Continued) > 0 {
		notes = append(notes, f.continuedNote())
	}
	if len(f.Keeping) > 0 {
		notes = append(notes, f.keepingNote())
	}
	if len(f.Repair.IDs) > 0 {
		notes = append(notes, f.repairNote())
	}
	return notes
}

// namedCauses is the number of different causes for which a note gives an example.
const namedCauses = 3

func (f Families) continuedNote() Note {
	text := "A parent has continued without " + jobs(f.Continued) + ", or was cancelled. "
	if len(f.Continued) > 1 {
		text = "Parents have continued without " + jobs(f.Continued) + ", or were cancelled. "
	}
	named := map[family.Link]bool{}
	for _, l := range f.Causes {
		if cause := (family.Link{Bond: l.Bond, Step: l.Step}); !named[cause] && len(named) < namedCauses {
			named[cause] = true
			text += describe(l) + " "
		}
	}
	text += "A retry can repeat work that the parent replaces or undoes, such as a payment. " +
		"Leave such a child, unless you know that its work is still missing."
	return Note{Text: text, Runbook: familyRunbook}
}

func (f Families) keepingNote() Note {
	text := describe(f.Keeping[0]) + " After a redrive, it keeps that failure, and repeats no stored step."
	if len(f.Keeping) > 1 {
		text += " In all, " + format.Plural(len(f.Keeping), "parent") + " keep a failure."
	}
	return Note{Text: text + " If such a parent returns the failure, it fails again, and needs the runbook.", Runbook: familyRunbook}
}

// describe returns a sentence with the stored facts of a link.
func describe(l family.Link) string {
	step := "a step or a wait"
	if l.Step != "" {
		step = strconv.Quote(format.Short(60, l.Step))
	}
	switch l.Bond {
	case family.Reacted:
		return fmt.Sprintf("Job %d has got the failure of its child %d, and has then begun %s.", l.Parent, l.Child, step)
	case family.Passed:
		return fmt.Sprintf("Job %d has stopped waiting for its child %d, and has then begun %s.", l.Parent, l.Child, step)
	case family.Finished:
		return fmt.Sprintf("Job %d has waited for its child %d, and has succeeded without it.", l.Parent, l.Child)
	case family.Holding:
		return fmt.Sprintf("Job %d has got the failure of its child %d, and can still react to it, so check again when it has ended.", l.Parent, l.Child)
	}
	return fmt.Sprintf("Job %d is deleted, or has lost the step that started its child %d.", l.Parent, l.Child)
}

func (f Families) repairNote() Note {
	var text string
	if len(f.Children) > 0 {
		text += "Children have also failed or were cancelled: " + jobs(f.Children) + ". A parent that is retried alone gets their failures. "
	}
	if len(f.Parents) > 0 {
		text += "Parents have also failed or were cancelled: " + jobs(f.Parents) + ". The retry of a child does not continue them. "
	}
	if text != "" {
		text += "Fix the cause, and redrive the parents and their children together."
	} else {
		text = "Fix the cause, and redrive " + jobs(f.Repair.IDs) + "."
	}
	if f.Repair.More {
		text += " The repair takes only the first " + format.Plural(len(f.Repair.IDs), "job") + ", so check again afterwards."
	}
	return Note{Text: text, Steps: []Step{redriveOf(f.Repair)}}
}

// redriveOf returns the step of a repair. It never uses retry, which would run a job again that has succeeded since.
func redriveOf(r family.Repair) Step {
	ids := strings.Trim(fmt.Sprint(r.IDs), "[]")
	args := "redrive --id " + strings.ReplaceAll(ids, " ", ",")
	of := url.Values{"id": {ids}} // without a status, it selects both
	switch {
	case !r.Cancelled:
		of.Set("status", "failed")
	case !r.Failed:
		of.Set("status", "cancelled")
	}
	if r.Cancelled { // a parent that is retried alone in the meantime fails
		args += " --status failed,cancelled"
	}
	address := selection.Link("confirm", url.Values{"do": {"redrive"}, "of": {of.Encode()}})
	return Step{args, "Redrive " + format.Plural(len(r.IDs), "job"), address}
}

// InRounds divides the filters of a redrive, which have ids and one status each. In the result, each child comes before
// its parent. Otherwise a worker could run the parent first, which would get the child's old failure.
func (f Families) InRounds(groups []rebase.Filter) (list []rebase.Filter) {
	if len(f.Rounds) == 0 {
		return groups
	}
	last := slices.Max(slices.Collect(maps.Values(f.Rounds)))
	for round := range last + 1 {
		for _, group := range groups {
			ids := slices.DeleteFunc(group.IDs.Slice(), func(id int64) bool { return f.Rounds[id] != round })
			if len(ids) > 0 {
				group.IDs = rebase.IDs(ids...)
				list = append(list, group)
			}
		}
	}
	return list
}
