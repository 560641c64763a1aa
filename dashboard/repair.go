package dashboard

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"slices"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/format"
)

// The screen "edit", and the action that marks a job as succeeded.
//
// An operator can edit only a payload that Redact does not change. The form would otherwise store the masks in place of the data, and
// an edit of the visible part could send the hidden part elsewhere.

type editPage struct {
	ID      int64
	Task    string
	Dead    bool
	Payload string
	Version string // identifies the payload from which the operator has started
	Hidden  bool   // Redact changes the payload
	Large   bool   // the payload is too long for a form
	Steps   []stepChoice
	Fault   string // why the edit was rejected

	job *rebase.Job // not redacted
}

// A stepChoice is the checkbox of a step, or of all waits with one name.
type stepChoice struct {
	Name    string
	Value   string // the escaped name, because a browser may change the values of a form
	Wait    bool
	Checked bool
}

func repairable(j *rebase.Job) bool {
	return j.Status == rebase.StatusPending || j.Status == rebase.StatusFailed
}

func (v *view) editOf(ctx context.Context) (*editPage, error) {
	id, err := v.jobID()
	if err != nil {
		return nil, err
	}
	x, err := v.Queue.Explain(ctx, id)
	if err != nil {
		return nil, err
	}
	j := x.Job
	if !repairable(j) {
		return nil, &rebase.StateError{ID: id, Status: j.Status}
	}
	shown := v.redacted(j, j.Payload)
	p := &editPage{ID: id, Task: shown.Task, Dead: j.Status == rebase.StatusFailed, Steps: stepChoices(x.Steps), job: j}
	p.Hidden = !sameJSON(shown.Payload, j.Payload)
	p.Large = !p.Hidden && len(j.Payload) > shownPayload
	if !p.Hidden && !p.Large {
		p.Payload = format.Editable(j.Payload)
		p.Version = versionOf(p.Payload)
	}
	return p, nil
}

// redacted returns the job as this user would see it if it had the payload. Redact may change its argument in place.
func (v *view) redacted(j *rebase.Job, payload json.RawMessage) *rebase.Job {
	shown := *j
	shown.Payload = bytes.Clone(payload)
	shown.Result = bytes.Clone(j.Result)
	shown.Meta = maps.Clone(j.Meta)
	shown.History = slices.Clone(j.History)
	shown.After = slices.Clone(j.After)
	v.Hide(&shown)
	return &shown
}

// sameJSON ignores blanks and the order of keys, because Redact may encode a payload again without removing anything.
func sameJSON(a, b json.RawMessage) bool {
	var values [2]any
	for i, raw := range [][]byte{a, b} {
		d := json.NewDecoder(bytes.NewReader(raw))
		d.UseNumber()
		if d.Decode(&values[i]) != nil {
			return false
		}
	}
	return reflect.DeepEqual(values[0], values[1])
}

func versionOf(text string) string {
	sum := sha256.Sum256([]byte(text))
	return fmt.Sprintf("%x", sum[:8])
}

func stepChoices(steps []rebase.StepInfo) (list []stepChoice) {
	listed := map[string]bool{"": true} // a wait for children has no name
	for _, s := range steps {
		if !listed[s.Name] {
			list = append(list, stepChoice{Name: s.Name, Value: url.QueryEscape(s.Name), Wait: s.Kind != rebase.KindStep})
		}
		listed[s.Name] = true
	}
	return list
}

func (v *view) edit(ctx context.Context) (page, error) {
	p, err := v.editOf(ctx)
	if err != nil {
		return page{}, err
	}
	return p.page(0), nil
}

func (p *editPage) page(status int) page {
	return page{file: "edit.html", Title: fmt.Sprintf("Edit job %d", p.ID), Data: p, status: status}
}

// saveEdit shows the form again if the edit is rejected, so the operator's text is not lost.
func (v *view) saveEdit(ctx context.Context) (effect, error) {
	p, err := v.editOf(ctx)
	if err != nil {
		return effect{}, err
	}
	steps := v.checkedSteps(p)
	payload, err := v.newPayload(p)
	e := effect{about: []any{"job_id", p.ID, "payload_changed", payload != nil, "forgotten_steps", len(steps)}}
	switch {
	case err != nil:
	case payload == nil && len(steps) == 0:
		err = &rebase.PayloadError{Field: "edit", Reason: "the payload is the same, and no step is selected"}
	default:
		err = v.Queue.Edit(ctx, p.ID, rebase.Edit{Payload: payload, ForgetSteps: steps})
	}
	if bad, ok := errors.AsType[*rebase.PayloadError](err); ok {
		p.Fault = bad.Field + ": " + bad.Reason
		e.page = p.page(http.StatusBadRequest)
	}
	if err != nil {
		return e, err
	}
	e.jobs = 1
	e.page = redirect("job", url.Values{"id": {fmt.Sprint(p.ID)}, "did": {"edit"}})
	return e, nil
}

// checkedSteps returns the names of the selected steps, and checks their boxes in the page.
func (v *view) checkedSteps(p *editPage) (names []string) {
	for i, s := range p.Steps {
		if slices.Contains(v.r.PostForm["forget"], s.Value) {
			p.Steps[i].Checked = true
			names = append(names, s.Name)
		}
	}
	return names
}

// newPayload returns the payload of the form, or nil if the operator has not changed it. It keeps the typed text in the page.
func (v *view) newPayload(p *editPage) (json.RawMessage, error) {
	refuse := func(reason string) error { return &rebase.PayloadError{Field: "payload", Reason: reason} }
	text := v.typed("payload")
	from := v.Query.Get("version")
	if !v.r.PostForm.Has("payload") || versionOf(text) == from {
		return nil, nil
	}
	if p.Hidden || p.Large {
		return nil, refuse("it cannot be edited here")
	}
	p.Payload = text
	if from != p.Version {
		return nil, refuse("it has changed since you opened the form; check the job, and save again to overwrite it")
	}
	raw, err := parseJSON("payload", text)
	if err == nil && v.changesRedaction(p.job, raw) {
		return nil, refuse("it would change which other parts of the job are hidden")
	}
	return raw, err
}

// changesRedaction reports whether Redact treats the other fields of the job differently with the new payload.
func (v *view) changesRedaction(j *rebase.Job, payload json.RawMessage) bool {
	before := v.redacted(j, j.Payload)
	after := v.redacted(j, payload)
	after.Payload = before.Payload
	return !reflect.DeepEqual(before, after)
}

func (v *view) askMark(ctx context.Context) (question, error) {
	j, err := v.addressed(ctx)
	if err != nil {
		return question{}, err
	}
	if !repairable(j) {
		return question{}, &rebase.StateError{ID: j.ID, Status: j.Status}
	}
	q := question{Button: "Mark as succeeded", Reason: true, Back: fmt.Sprint("job?id=", j.ID), Action: fmt.Sprint("job?do=mark&id=", j.ID), Effects: []string{
		"The job ends without running. Do this if you have done its work by hand.",
		"The jobs that wait for it continue as after any success: the next job of its sequence, jobs with After, and its parent.",
	}}
	if j.WaitsForChildren() {
		q.Effects = append(q.Effects, "Its children do not end with it.")
	}
	v.Hide(j)
	q.Heading = fmt.Sprintf("Mark job %d of %s as succeeded?", j.ID, j.Task)
	return q, nil
}

func (v *view) mark(ctx context.Context) (effect, error) {
	id, err := v.jobID()
	if err != nil {
		return effect{}, err
	}
	e := effect{about: []any{"job_id", id}, page: redirect("job", url.Values{"id": {fmt.Sprint(id)}, "did": {"mark"}})}
	if err := v.Queue.MarkSucceeded(ctx, id, v.reason("marked")); err != nil {
		return e, err
	}
	if j, err := v.Queue.Job(ctx, id); err == nil && format.SucceededByRunning(j) {
		e.page = redirect("job", url.Values{"id": {fmt.Sprint(id)}, "did": {"mark-late"}})
		return e, nil
	}
	e.jobs = 1
	return e, nil
}
