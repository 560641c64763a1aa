package terminal

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// What jobs wait for: the words for one job, and the summary of all.

// Waits contains the waits of jobs, by id.
type Waits map[int64]listing.Wait

var words = format.Style{Age: Age, Name: Label}

// Begun returns the jobs whose handlers have begun a wait, in ascending order.
func (w Waits) Begun() []int64 {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(w)), func(id int64) bool { return w[id].Name == nil })
}

// waitOf returns the wait that the handler of an explained job has begun.
func waitOf(x *rebase.Explanation) Waits {
	return Waits{x.Job.ID: format.WaitOf(x)}
}

// when returns the most important time of a job, or what it waits for.
func (w Waits) when(j *rebase.Job, now time.Time) string {
	text := words.When(now, j, w[j.ID])
	if warning := words.Unreceived(w[j.ID]); warning != "" {
		return text + "; " + warning
	}
	return text
}

// PrintWaiting prints a summary of waiting jobs. now is the time of the database.
func (p *Printer) PrintWaiting(w *selection.Waiting, now time.Time) error {
	if p.JSON {
		return p.PrintJSON(waitingOf(w))
	}
	if w.Total() == 0 {
		fmt.Fprintln(p.Out, "no job waits for a time, a signal or another job")
		return nil
	}
	kinds := p.table("WAITS FOR", ">JOBS")
	for _, kind := range listing.Kinds {
		if w.Kinds[kind] > 0 || w.Capped {
			kinds.add(kind, format.AtLeast(w.Kinds[kind], w.Capped))
		}
	}
	signals := p.table("SIGNAL", "TASK", ">JOBS", "SENT INSTEAD?")
	for _, s := range w.Signals {
		signals.add(Label(s.Signal), Label(s.Task), format.AtLeast(s.Jobs, s.Capped), cell{Label(s.Unreceived), yellow})
	}
	children := p.table("CHILD'S TASK", "TASK", ">JOBS")
	for _, c := range w.Children {
		children.add(Label(c.Child), Label(c.Task), format.AtLeast(c.Jobs, c.Capped))
	}
	sequences := p.table("SEQUENCE", ">WAITING", ">FIRST JOB", "TASK", "STATUS", "WHEN", "LAST ERROR")
	for _, s := range w.Longest {
		j := s.First
		sequences.add(Label(s.Name), format.Capped(s.Behind, listing.MaxBehind), j.ID, Label(j.Task), statusCell(j.Status), Waits(w.Waits).when(j, now), firstLine(j.LastError))
	}
	kinds.Flush()
	p.printFirst(signals, w.Omitted.Signals)
	p.printFirst(children, w.Omitted.Children)
	p.printFirst(sequences, w.Omitted.Sequences)
	return nil
}

// printFirst prints a further table, which leaves out some rows.
func (p *Printer) printFirst(t *Table, omitted int) {
	if len(t.rows) > 0 {
		fmt.Fprintln(p.Out)
		t.Flush()
	}
	if omitted > 0 {
		fmt.Fprintf(p.Out, "… %s more\n", format.Number(omitted))
	}
}

type waitingRecord struct {
	WaitsFor  map[string]int   `json:"waits_for"`
	Capped    bool             `json:"capped"`
	Signals   []awaitedRecord  `json:"signals"`
	Children  []childRecord    `json:"children,omitempty"`
	Sequences []sequenceRecord `json:"sequences"`
}

type awaitedRecord struct {
	Signal     string  `json:"signal"`
	Task       string  `json:"task"`
	Jobs       int     `json:"jobs"`
	Unreceived *string `json:"unreceived"`
}

type childRecord struct {
	Child string `json:"child_task"`
	Task  string `json:"task"`
	Jobs  int    `json:"jobs"`
}

type sequenceRecord struct {
	Sequence string    `json:"sequence"`
	Waiting  int       `json:"waiting"`
	First    jobRecord `json:"first"`
}

func waitingOf(w *selection.Waiting) waitingRecord {
	r := waitingRecord{WaitsFor: map[string]int{}, Capped: w.Capped, Signals: []awaitedRecord{}, Sequences: []sequenceRecord{}}
	for _, kind := range listing.Kinds {
		r.WaitsFor[kind] = w.Kinds[kind]
	}
	for _, s := range w.Signals {
		r.Signals = append(r.Signals, awaitedRecord{s.Signal, s.Task, s.Jobs, OrNull(s.Unreceived)})
	}
	for _, c := range w.Children {
		r.Children = append(r.Children, childRecord{c.Child, c.Task, c.Jobs})
	}
	for _, s := range w.Longest {
		r.Sequences = append(r.Sequences, sequenceRecord{s.Name, s.Behind, recordOf(s.First, w.Waits)})
	}
	return r
}
