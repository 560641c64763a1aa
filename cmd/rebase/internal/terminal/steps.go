package terminal

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
)

// The steps and waits of a job, and the signals that it has not received.

func (p *Printer) steps(x *rebase.Explanation) {
	all := slices.Concat(x.Steps, x.Signals)
	if len(all) == 0 {
		return
	}
	fmt.Fprintf(p.Out, "\n%s\n", p.paint(bold, "steps"))
	t := p.table("  KIND", "NAME", "STATE", "AT", "DEADLINE?", "FAILED TRIES?", "VALUE")
	for _, s := range all {
		state := cell{strings.ReplaceAll(string(s.State), "_", " "), green}
		value := Clean(string(s.Value))
		switch {
		case s.Kind == rebase.KindSignal:
			state = cell{"not received", yellow}
		case s.State == rebase.StepFailed:
			state.style = red
		case s.State == rebase.StepOpen, s.State == rebase.StepTimedOut:
			state.style = yellow
		}
		if s.Value == nil && s.Size > 0 {
			value = "(" + format.Plural(s.Size, "byte") + ")"
		}
		if s.Tries > 0 && s.State != rebase.StepDone {
			value = "error: " + firstLine(s.Error)
		}
		deadline := onlyIf(!s.Deadline.IsZero(), Instant(s.Deadline))
		t.add("  "+string(s.Kind), Label(s.Name), state, timeOfStep(s), deadline, onlyIf(s.Tries > 0, fmt.Sprint(s.Tries)), value)
	}
	t.flush(p.Out)
}

// timeOfStep formats the time of a step. A wait has only the time at which it began, which a reader would take for the
// time of its outcome.
func timeOfStep(s rebase.StepInfo) string {
	isWait := s.Kind != rebase.KindStep && s.Kind != rebase.KindSignal
	if isWait && s.State != rebase.StepOpen {
		return "waited from " + Instant(s.At)
	}
	return Instant(s.At)
}

type stepRecord struct {
	Kind     rebase.StepKind  `json:"kind"`
	Name     string           `json:"name"`
	State    rebase.StepState `json:"state"`
	At       time.Time        `json:"at"`
	Deadline *time.Time       `json:"deadline"`
	Value    json.RawMessage  `json:"value"`
	Size     int              `json:"size"`
	Tries    int              `json:"tries,omitzero"`
	Error    string           `json:"error,omitzero"`
}

func stepsOf(steps []rebase.StepInfo) (list []stepRecord) {
	for _, s := range steps {
		list = append(list, stepRecord{s.Kind, s.Name, s.State, s.At, OrNull(s.Deadline), s.Value, s.Size, s.Tries, s.Error})
	}
	return list
}
