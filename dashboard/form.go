package dashboard

import (
	"context"
	"net/url"
	"slices"
	"strings"
)

// A refused form appears again on its screen, with the operator's input and with the error at its field. Each field
// comes from view.Field. If the page no longer has a field, for example because the job has ended, its head shows the
// error and the input instead.

// labels are the fields of actions that an operator fills in.
var labels = map[string]string{
	"payload": "Payload", "start": "Earliest start", "expires_in": "Expires in", "lane": "Lane", "forget": "Steps to forget", "signal": "Signal",
	"value": "Value", "slots": "Slots", "jobs": "Jobs started", "per": "Period", "reason": "Reason",
}

// fieldOf has the errors of actions for which the library uses another name than the form.
var fieldOf = map[string]string{"edit name": "forget", "signal name": "signal", "limits rate": "jobs"}

// readTyped leaves out a field whose text still has the version in the address. The operator has not changed it, so
// neither the action nor a repeated form may put it over a colleague's change.
func (v *view) readTyped() {
	v.typed = url.Values{}
	for name := range labels {
		for _, text := range v.r.PostForm[name] {
			text = strings.ReplaceAll(text, "\r\n", "\n") // a browser sends line breaks as CR LF
			if versionOf(text) != v.Query.Get(name+"-version") {
				v.typed.Add(name, text)
			}
		}
	}
}

// again returns the screen with the form that err has refused, or else the page of err. The form must be an action,
// or err a *rebase.PayloadError.
func (v *view) again(ctx context.Context, screen func(context.Context) (page, error), err error) page {
	refusal := v.failure(err)
	p, err := screen(ctx)
	if err != nil || p.status != 0 {
		v.unknown = nil
		return refusal
	}
	v.Refusal = new(refusal.Data.(notice))
	p.status = refusal.status
	return p
}

// A field is the data of the templates in form.html.
type field struct{ Name, Label, Value, Placeholder, Fault string }

// Field returns a field of a form. The input of a refused form replaces the value.
func (v *view) Field(name, label, value, placeholder string) field {
	f := field{Name: name, Label: label, Value: value, Placeholder: placeholder}
	v.placed = append(v.placed, name)
	if v.typed.Has(name) {
		f.Value = v.typed.Get(name)
	}
	if v.Refusal != nil && v.Refusal.field == name {
		f.Fault = v.Refusal.reason
	}
	return f
}

// SignalField returns the field for the value of a signal. A page can have one for each awaited signal.
func (v *view) SignalField(signal, label string) field {
	if signal != v.Query.Get("signal") {
		return field{Name: "value", Label: label}
	}
	return v.Field("value", label, "", "")
}

// Ticked reports whether the operator has chosen a box of a refused form.
func (v *view) Ticked(name, value string) bool { return slices.Contains(v.typed[name], value) }

// Placed reports whether a field shows the refusal.
func (v *view) Placed() bool { return slices.Contains(v.placed, v.Refusal.field) }

// Unplaced returns the input that no field shows, by label.
func (v *view) Unplaced() map[string]string {
	texts := map[string]string{}
	for name, label := range labels {
		if v.typed.Get(name) != "" && !slices.Contains(v.placed, name) {
			texts[label] = strings.Join(v.typed[name], ", ")
		}
	}
	return texts
}
