package dashboard

import (
	"maps"
	"net/url"

	"github.com/rebasejobs/rebase/internal/display/selection"
)

// After an action, the operator returns to the list that they came from. The parameter "list" carries the filter of
// that list through the page of a job and through a preview. The selection of the action cannot replace it, because
// that may have only the chosen rows, or absolute times.

// sourceList returns the screen and the filter of the list that has led to the action. ok is false if no list has.
func (v *view) sourceList() (screen string, filter url.Values, ok bool) {
	text, carried := v.Query.Get("list"), v.Query.Has("list")
	filter, _ = url.ParseQuery(text) // a broken part only widens the list
	filter = selection.Of(filter)
	switch {
	case v.Section() == "webhooks":
		return "webhooks", url.Values{}, true
	case v.Screen == "task":
		return "task", url.Values{"task": {v.Query.Get("task")}}, true
	case v.Section() == "dead":
		return "dead", filter, true
	}
	return "jobs", filter, carried
}

// carryList adds the list of this request, if it has one, to the address of the next step.
func (v *view) carryList(address url.Values) url.Values {
	if v.Query.Has("list") {
		address.Set("list", v.Query.Get("list"))
	}
	return address
}

// returnTo leads to the list of the action or, if there is none, to another screen. did describes the effect.
func (v *view) returnTo(screen string, query, did url.Values) page {
	if list, filter, ok := v.sourceList(); ok {
		screen, query = list, filter
	}
	address := url.Values{}
	maps.Copy(address, query)
	maps.Copy(address, did)
	return redirect(screen, address)
}

// presentState returns the link to the subject of an action, or nil if that is on the overview.
func (v *view) presentState() *Link {
	const text = "See the present state"
	if screen, filter, ok := v.sourceList(); ok {
		return &Link{text, selection.Link(screen, filter)}
	}
	if v.Screen == "confirm" { // its own address would ask the question again
		of, _ := selected(v.Query) // an error only widens the list
		return &Link{text, selection.Link("jobs", of)}
	}
	if v.Screen == "" {
		return nil
	}
	return &Link{text, v.origin()}
}
