// Package selection reads the jobs that a page lists or changes. The query of an address selects them:
// task=sync-crm&status=failed.
//
// A [Reader] reads jobs for one user, and removes the text that this user may not see. Neither a search nor an action
// selects jobs by such text. For dead letters, a [Group] has the query that selects the jobs with the same error.
package selection

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/notation"
	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// Of returns the part of a query that selects jobs. Forms that lead to another screen pass this part on as one value,
// "of", because browsers change line breaks in the values of forms.
func Of(q url.Values) url.Values {
	s := url.Values{}
	for name := range q {
		selects := name == "state" || slices.ContainsFunc(Fields, func(c Field) bool { return c.Param == name })
		if selects && q.Get(name) != "" {
			s[name] = q[name]
		}
	}
	return s
}

// Trim removes the white space around the ids and the fixed words of a query, which may have been pasted. A value of
// only white space remains an error: an empty one would select more jobs.
//
// In a link, white space is a part of a name or of a text to search for. It is removed only if the operator has typed
// the values, which the filter's form marks with the parameter "typed".
func Trim(q url.Values) {
	if q.Has("typed") {
		q.Del("typed")
		for _, values := range q {
			values[0] = strings.TrimSpace(values[0])
		}
	}
	for _, name := range []string{"id", "parent", "family", "status", "state", "waits", "cursor"} {
		for i, value := range q[name] {
			q[name][i] = cmp.Or(strings.Join(strings.Fields(value), " "), value)
		}
	}
}

// A Selection is a filter with options that only Search and Candidates apply.
type Selection struct {
	rebase.Filter
	State    string // divides pending jobs: one of States, or "" for all
	Payloads listing.Payloads
}

// Waits reports whether the selection has a condition on what jobs wait for.
func (f Selection) Waits() bool { return f.WaitsFor != "" || f.Signal != "" || f.Unreceived != "" }

// States are the values of Selection.State.
var States = []string{listing.Ready, listing.Retrying, listing.Scheduled}

// Filter returns the selection of a query. It returns a *rebase.PayloadError for a value that is not valid.
func (r *Reader) Filter(q url.Values) (f Selection, err error) {
	f = Selection{State: q.Get("state"), Cursor: q.Get("cursor")}
	for _, c := range Fields {
		listsJobs := c.Param == "id" && len(q["id"]) > 0 // an empty id is an error, and must not select every job
		if q.Get(c.Param) == "" && !listsJobs {
			continue
		}
		if err := r.parse(c, q, &f.Filter); err != nil {
			return f, err
		}
	}
	if f.Waits() {
		f.Status = cmp.Or(f.Status, rebase.StatusPending)
	}
	validState := f.Status == rebase.StatusPending && slices.Contains(States, f.State)
	if f.State != "" && !validState {
		return f, &rebase.PayloadError{Field: "state", Reason: "want ready, retrying or scheduled, with the status pending"}
	}
	if f.PayloadContains != "" && !r.Texts() {
		return f, &rebase.PayloadError{Field: "payload", Reason: "you may not see payloads, so you cannot search them"}
	}
	zeroParent := q.Get("parent") != "" && f.Parent == 0
	zeroFamily := q.Get("family") != "" && f.Family == 0
	if zeroParent || zeroFamily {
		f.IDs = rebase.IDs() // there is no job 0, but a Filter ignores that id
	}
	return f, nil
}

// ByFields reports whether a text that this user searches for selects jobs by the fields of their payloads.
func (r *Reader) ByFields(text string) bool { return r.SeesAll() && payload.IsObject(text) }

// parse sets a field of the filter to its value in the query.
func (r *Reader) parse(c Field, q url.Values, f *rebase.Filter) error {
	s := q.Get(c.Param)
	badID := &rebase.PayloadError{Field: c.Param, Reason: "want the number of a job"}
	switch field := c.In(f).(type) {
	case *time.Time:
		at, ok := notation.ParsePast(r.Now, notation.InUTC(s))
		if !ok {
			reason := fmt.Sprintf("%q is not a time. Use 90m, 12h, 7d or 2026-12-01 03:12 (UTC)", cmp.Or(format.Short(40, strings.TrimSpace(s)), " "))
			return &rebase.PayloadError{Field: c.Param, Reason: reason}
		}
		*field = Bound(at)
	case *map[string]string:
		name, value, ok := strings.Cut(s, "=")
		if !ok {
			return &rebase.PayloadError{Field: c.Param, Reason: "want NAME=VALUE"}
		}
		*field = map[string]string{strings.TrimSpace(name): value}
	case *any:
		if !r.SeesAll() { // the database compares the stored payloads, so its answer would reveal them
			return &rebase.PayloadError{Field: c.Param, Reason: "you may not see whole payloads, so you cannot select jobs by their fields"}
		}
		if _, reason := payload.EncodeFields(json.RawMessage(s)); reason != "" {
			return &rebase.PayloadError{Field: c.Param, Reason: reason}
		}
		*field = json.RawMessage(s)
	case *int64:
		id, err := strconv.ParseInt(s, 10, 64)
		if err != nil {
			return badID
		}
		*field = id
	case **rebase.IDList:
		var ids []int64
		for word := range strings.SplitSeq(strings.Join(q[c.Param], " "), " ") {
			id, err := strconv.ParseInt(word, 10, 64)
			if err != nil {
				return badID
			}
			ids = append(ids, id)
		}
		*field = rebase.IDs(ids...)
	default:
		c.value(f).SetString(s)
	}
	return nil
}

// Bound returns a time for a Filter. A Filter ignores the zero time, and would select every job.
func Bound(at time.Time) time.Time {
	if at.IsZero() {
		return at.Add(time.Microsecond)
	}
	return at
}

// FreezeTimes makes the times of a selection absolute, so that its action and its command mean the same as its preview.
func (r *Reader) FreezeTimes(q url.Values) {
	for _, c := range Fields {
		_, isTime := c.In(new(rebase.Filter)).(*time.Time)
		if at, set := notation.ParsePast(r.Now, notation.InUTC(q.Get(c.Param))); isTime && set {
			q.Set(c.Param, at.UTC().Format(time.RFC3339Nano))
		}
	}
}

// Link returns the address of a screen. It is relative, so it works under every prefix.
func Link(screen string, query url.Values) string {
	next := cmp.Or(screen, "./")
	if len(query) > 0 {
		next += "?" + query.Encode()
	}
	return next
}

// SlotKey returns the idempotency key of the job of a schedule's slot: ID@SLOT, which rebase.Schedule promises.
func SlotKey(schedule string, slot time.Time) string {
	return schedule + "@" + slot.UTC().Format(time.RFC3339)
}

// Schedules returns at most limit schedules without their payloads, from the id first on.
func Schedules(ctx context.Context, q *rebase.Queue, first string, limit int) ([]*rebase.ScheduleState, error) {
	list, err := bridge.Schedules(ctx, q, first, limit)
	return list.([]*rebase.ScheduleState), err
}

// Schedule returns a schedule without its payload, or nil if it does not exist.
func Schedule(ctx context.Context, q *rebase.Queue, id string) (*rebase.ScheduleState, error) {
	list, err := Schedules(ctx, q, id, 1)
	if len(list) == 0 || list[0].ID != id {
		return nil, err
	}
	return list[0], nil
}
