package action

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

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

// FamiliesOf returns the preview for the jobs. A failure only causes a warning.
func FamiliesOf(ctx context.Context, pool pg.Pool, ids []int64) Families {
	ctx, cancel := context.WithTimeout(ctx, forecastTime*bridge.Slack)
	defer cancel()
	o, err := family.Examine(ctx, pool, ids, rebase.StatsCap)
	return Families{o, err}
}

// Harms reports whether the retry may repeat work, or give a parent a failure that it need not get.
func (f Families) Harms() bool { return len(f.Continued)+len(f.Children)+len(f.Kept) > 0 }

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
	Text  string
	Steps []Step
}

// A Step is a command, and the dashboard's way to take it.
type Step struct {
	Args    string // of the program rebase
	Button  string
	Address string // of a page that asks before it changes jobs
	Forgets bool   // the step is an edit, which fails or does harm if it is repeated after the redrive
}

// Notes returns a note for each case that applies. The first step is the best one to begin with.
func (f Families) Notes() (notes []Note) {
	if len(f.Continued) > 0 {
		notes = append(notes, continuedNote(f.Continued))
	}
	if f.Repair.Exists() {
		notes = append(notes, f.repairNote())
	}
	if len(f.Kept) > 0 {
		notes = append(notes, f.keptNote())
	}
	return notes
}

func continuedNote(ids []int64) Note {
	text := "A parent has continued without " + jobs(ids) + ", or was cancelled."
	if len(ids) > 1 {
		text = "Parents have continued without " + jobs(ids) + ", or were cancelled."
	}
	return Note{Text: text + " A retry can repeat work that the parent has replaced or undone, such as a payment. " +
		"Leave or delete such a child, unless you know that its work is still missing."}
}

func (f Families) repairNote() Note {
	if len(f.Repair.Tasks) > 1 {
		text := "Many parents and their children have failed. A parent that is retried before its children gets their failures again. "
		return Note{text + "Fix the cause, and redrive the tasks in this order: " + strings.Join(f.Repair.Tasks, ", ") + ".", redrives(f.Repair)}
	}
	var sentences []string
	if len(f.Children) > 0 {
		sentences = append(sentences, "Children have also failed or were cancelled: "+jobs(f.Children)+". A parent that is retried alone gets their failures.")
	}
	if len(f.Parents) > 0 {
		sentences = append(sentences, "Parents have also failed or were cancelled: "+jobs(f.Parents)+". The retry of a child does not continue them.")
	}
	if len(sentences) > 0 {
		sentences = append(sentences, "Fix the cause, and redrive the parents and their children together.")
	} else {
		sentences = append(sentences, "The other jobs can be redriven when their cause is fixed.")
	}
	if f.Repair.More {
		sentences = append(sentences, fmt.Sprintf("The repair takes only the first %s, so check again afterwards.", format.Plural(len(f.Repair.IDs), "job")))
	}
	return Note{strings.Join(sentences, " "), redrives(f.Repair)}
}

func (f Families) keptNote() Note {
	first := f.Kept[0]
	noun := "child"
	if len(first.Children) > 1 {
		noun = "children"
	}
	text := fmt.Sprintf("The parent, job %d, keeps the failure of its %s, %s.", first.Parent, noun, jobs(first.Children))
	if len(first.Reactions) > 0 {
		text += " The parent has reacted with " + steps(first.Reactions) + "."
	}
	if len(f.Kept) > 1 {
		text += " In all, " + format.Plural(len(f.Kept), "parent") + " keep a failure."
	}
	text += " If the parent has replaced or undone the child's work, for example with a refund, do not run the child again. " +
		"Otherwise fix the cause, make the parent forget the failure, and redrive. Forgotten steps can run again. " +
		"A parent that is retried alone gets the same failure again."
	named := f.Kept[:min(len(f.Kept), family.NamedKept)]
	if slices.ContainsFunc(named, func(k family.Kept) bool { return k.Waits }) {
		text += " A forgotten wait loses the signals that it has received."
	}
	if len(f.Kept) > len(named) {
		text += " One repair does not reach all of these parents, so check again afterwards."
	}
	var before, after []Step
	for _, k := range named {
		if k.Wakes {
			after = append(after, forget(k))
		} else {
			before = append(before, forget(k))
		}
	}
	return Note{text, slices.Concat(before, redrives(f.Afterwards), after)}
}

// steps names the first of some steps.
func steps(names []string) string {
	text := "the step " + strconv.Quote(format.Short(60, names[0]))
	if len(names) > 1 {
		text += " and " + format.Number(len(names)-1) + " more"
	}
	return text
}

func forget(k family.Kept) Step {
	var args strings.Builder
	fmt.Fprint(&args, "edit ", k.Parent)
	for _, name := range k.Steps {
		args.WriteString(" --forget-step " + format.ShellWord(name))
	}
	address := selection.Link("edit", url.Values{"id": {fmt.Sprint(k.Parent)}, "forget": k.Steps})
	return Step{args.String(), fmt.Sprint("Forget the failure in job ", k.Parent), address, true}
}

// redrives returns the steps of a repair. They never use retry, which would run a job again that has succeeded since.
func redrives(r family.Repair) (list []Step) {
	add := func(button, flags string, q url.Values) {
		switch {
		case r.Failed && r.Cancelled: // an address with ids selects both
			flags += " --status failed,cancelled"
		case r.Cancelled:
			flags += " --status failed,cancelled" // a parent that is retried alone in the meantime fails
			q.Set("status", "cancelled")
		default:
			q.Set("status", "failed")
		}
		list = append(list, Step{"redrive " + flags, button, selection.Link("confirm", url.Values{"do": {"redrive"}, "of": {q.Encode()}}), false})
	}
	if r.Family != 0 {
		add(fmt.Sprint("Redrive the family of job ", r.Family), fmt.Sprint("--family ", r.Family), url.Values{"family": {fmt.Sprint(r.Family)}})
	}
	for _, task := range r.Tasks {
		add("Redrive "+format.Short(40, task), "--task "+format.ShellWord(task), url.Values{"task": {task}})
	}
	if len(r.IDs) > 0 {
		ids := strings.Trim(fmt.Sprint(r.IDs), "[]")
		add("Redrive "+format.Plural(len(r.IDs), "job"), "--id "+strings.ReplaceAll(ids, " ", ","), url.Values{"id": {ids}})
	}
	return list
}

// InRounds divides the filters of a redrive, which have ids and one status each. In the result, each child comes before
// its parent. Otherwise a worker could run the parent first, which would get the child's old failure.
func (f Families) InRounds(groups []rebase.Filter) (list []rebase.Filter) {
	if len(f.Rounds) == 0 {
		return groups
	}
	last := 0
	for _, round := range f.Rounds {
		last = max(last, round)
	}
	for round := range last + 1 {
		for _, group := range groups {
			part := group
			part.IDs = nil
			for _, id := range group.IDs {
				if f.Rounds[id] == round {
					part.IDs = append(part.IDs, id)
				}
			}
			if part.IDs != nil {
				list = append(list, part)
			}
		}
	}
	return list
}
