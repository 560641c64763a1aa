package rebase

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/details"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// This file lists the steps, waits and signals of a job for Explain, and describes the wait that the job is in.

// A StepKind is the kind of a StepInfo.
type StepKind string

const (
	KindStep     StepKind = "step"     // Step or StepTx
	KindAwait    StepKind = "await"    // Signal.Await
	KindSleep    StepKind = "sleep"    // Job.Sleep
	KindChildren StepKind = "children" // Job.AwaitChildren
	KindSignal   StepKind = "signal"   // a signal that the job has not received
)

// A StepState is the state of a StepInfo.
type StepState string

const (
	StepDone     StepState = "done"      // a step is stored, a Sleep has reached its deadline, or the children have ended
	StepOpen     StepState = "open"      // a wait has no outcome, or a signal has not been received
	StepReceived StepState = "received"  // a signal has ended the wait
	StepTimedOut StepState = "timed_out" // an Await has reached its deadline
)

// A StepInfo describes a step, a wait or a signal of a job.
type StepInfo struct {
	Kind     StepKind
	Name     string // empty for KindChildren
	State    StepState
	At       time.Time // when the step was stored, the wait began, or the signal was sent
	Deadline time.Time // of a Sleep, or of an Await with a timeout; otherwise zero
	// Value is the value of the step or the signal, and Size its length in bytes. Value is nil if there
	// is none, or if it has more than 1 KiB.
	Value json.RawMessage
	Size  int
}

const maxShownValue = 1 << 10

// readSteps sets Steps, Signals and Awaits.
func (x *Explanation) readSteps(ctx context.Context, pool pg.Pool, a schema.Access) error {
	if !a.Can("select", schema.Steps) || !a.Can("select", schema.Conditions) || !a.Can("select", schema.Details) {
		return nil
	}
	var e StepInfo
	var deadline *time.Time
	var sleeps, ended bool
	var value []byte
	var awaits *string
	var children int
	err := pool.Read(ctx,
		pg.Statement{SQL: details.AwaitedSQL, Args: []any{x.Job.ID, x.Job.RunAt, maxChildrenLeft}, Rows: pg.Scan(&awaits, &children)},
		pg.Statement{SQL: details.ListSQL, Args: []any{x.Job.ID, maxShownValue}, Rows: pg.Each(func() {
			e.At = e.At.UTC()
			e.Value = value
			value = nil
			x.addStep(e, deadline, sleeps, ended)
		}, &e.Kind, &e.Name, &e.At, &deadline, &sleeps, &ended, &e.Size, &value)})
	if awaits != nil && x.Job.Status == StatusPending && x.Job.RunAt.After(x.At) && !x.Job.Parked() {
		if i := slices.IndexFunc(x.Steps, func(e StepInfo) bool { return e.State == StepOpen && e.Name == *awaits }); i >= 0 {
			x.Awaits = &x.Steps[i]
			x.children = children
		}
	}
	return err
}

// addStep adds a row of rebase.steps.
func (x *Explanation) addStep(e StepInfo, deadline *time.Time, sleeps, ended bool) {
	hasTimeout := deadline != nil && deadline.Sub(e.At) < maxDelay
	hasWakeTime := deadline != nil && sleeps
	if hasTimeout || hasWakeTime {
		e.Deadline = deadline.UTC()
	}
	e.State = StepDone
	switch {
	case e.Kind == KindSignal:
		e.State = StepOpen
		x.Signals = append(x.Signals, e)
		return
	case e.Kind == KindStep:
	case e.Name == "":
		e.Kind = KindChildren
		e.Value = nil
		e.Size = 0
	case sleeps:
		e.Kind = KindSleep
	default:
		e.Kind = KindAwait
		e.State = StepTimedOut
	}
	if !ended {
		e.State = StepOpen
	} else if e.Kind != KindStep && e.Size > 0 {
		e.State = StepReceived
	}
	x.Steps = append(x.Steps, e)
}

// wait returns the reason of a job that is in a wait, and its description.
func (x *Explanation) wait() (reason Reason, text string) {
	w := x.Awaits
	left := round(max(w.Deadline.Sub(x.At), 0))
	switch {
	case w.Kind == KindChildren:
		reason = ReasonChildren
		text = x.childrenLeft()
	case slices.ContainsFunc(x.Signals, func(s StepInfo) bool { return s.Name == w.Name }):
		reason = ReasonSignal
		text = fmt.Sprintf("has the signal %q, but %s", w.Name, x.unreleased())
	case w.Kind == KindSleep:
		reason = ReasonScheduled
		text = fmt.Sprintf("sleeps in %q for %s more", w.Name, left)
	case w.Deadline.IsZero():
		reason = ReasonSignal
		text = fmt.Sprintf("waits for %q", w.Name)
	default:
		reason = ReasonSignal
		text = fmt.Sprintf("waits for %q, at most %s more", w.Name, left)
	}
	for _, e := range slices.Backward(x.Steps) {
		if e.Kind == KindStep {
			return reason, text + fmt.Sprintf("; its last step was %q", e.Name)
		}
	}
	return reason, text
}
