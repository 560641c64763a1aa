package dashboard

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/rebasejobs/rebase/internal/display/selection"
)

// After an action, the operator returns to the list that they came from, with its filter, its page and its refresh.
// The way back is in the parameters "from", the screen of that list, and "list", its query. Forms send them, and links
// carry them through the page of a job and through a question. The selection of the action cannot replace them,
// because that may have only the chosen rows, or absolute times.

// lists are the screens to which an action can return, by their value of "from".
var lists = map[string]string{
	"overview": "", "jobs": "jobs", "dead": "dead", "task": "task", "schedules": "schedules", "schedule": "schedule", "workers": "workers", "webhooks": "webhooks",
}

// wayParams also has the refresh of a job's page, which is no list.
var wayParams = []string{"from", "list", "every"}

// only returns some of the parameters of a query.
func only(q url.Values, names ...string) url.Values {
	some := url.Values{}
	maps.Copy(some, q)
	maps.DeleteFunc(some, func(name string, _ []string) bool { return !slices.Contains(names, name) })
	return some
}

// placeIn returns the parameters of a query that determine what a list shows.
func placeIn(q url.Values) url.Values {
	place := selection.Of(q)
	maps.Copy(place, only(q, "cursor", "first", "schedule", "last", "every"))
	return place
}

// Way returns the way back for the forms and links of this page.
func (v *view) Way() url.Values {
	from := cmp.Or(v.Screen, "overview")
	if _, isList := lists[from]; !isList || v.Query.Has("from") || v.Query.Has("list") {
		return only(v.Query, wayParams...)
	}
	way := url.Values{"list": {placeIn(v.Query).Encode()}}
	if from != "jobs" {
		way.Set("from", from)
	}
	return way
}

// Via adds the way back to an address.
func (v *view) Via(address string) string {
	if way := v.Way(); len(way) > 0 && strings.Contains(address, "?") {
		return address + "&" + way.Encode()
	}
	return address
}

// sourceList returns the list that has led to this request. ok is false if no list has.
func (v *view) sourceList() (screen string, query url.Values, ok bool) {
	query, _ = url.ParseQuery(v.Query.Get("list")) // a broken part only widens the list
	screen, ok = lists[v.Query.Get("from")]
	if !ok {
		screen, ok = "jobs", v.Query.Has("list")
	}
	return screen, placeIn(query), ok
}

// Back returns the address of that list, or "".
func (v *view) Back() string {
	if screen, query, ok := v.sourceList(); ok {
		return selection.Link(screen, query)
	}
	return ""
}

// home returns the list of an action or, if there is none, the screen of its subject.
func (v *view) home() (screen string, query url.Values) {
	if screen, query, ok := v.sourceList(); ok {
		return screen, query
	}
	switch v.Screen {
	case "task", "enqueue":
		return "task", only(v.Query, "task")
	case "schedule":
		return v.Screen, only(v.Query, "schedule")
	case "job", "copy", "edit", "confirm":
		q, _ := selected(v.Query) // an error only widens the list
		if id := q.Get("id"); len(q) == 1 && id != "" && !strings.Contains(id, " ") {
			return "job", v.jobQuery(id)
		}
		return "jobs", selection.Of(q)
	}
	return v.Screen, url.Values{}
}

// jobQuery returns the query of a job's page, with the way back.
func (v *view) jobQuery(id any) url.Values {
	q := only(v.Query, wayParams...)
	q.Set("id", fmt.Sprint(id))
	return q
}

// returnWith leads to the page that shows the message of an action.
func (v *view) returnWith(report url.Values) page {
	screen, query := v.home()
	switch do := v.Query.Get("do"); {
	case actions[do].toJob:
		screen, query = "job", v.jobQuery(report.Get("job"))
	case do == "delete" && screen == "job":
		screen, query = "jobs", url.Values{}
	}
	maps.Copy(query, report)
	if screen == "job" && query.Get("job") == query.Get("id") {
		query.Del("job")
	}
	return redirect(screen, query)
}
