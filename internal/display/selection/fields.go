package selection

import (
	"bytes"
	"reflect"
	"slices"
	"strings"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// The conditions by which operators select jobs. The parameters of an address, the flags of the command line and the
// protection of redacted text all come from this list. A field counts as hidden by Redact unless its entry states
// otherwise.

// A Field is a condition of a rebase.Filter.
type Field struct {
	Name  string // in rebase.Filter
	Param string // in an address
	Flag  string
	Help  string // of the flag; a word in back quotes names its value

	// public means that all users may learn which jobs match. For other fields, a job is found only if fits exists and
	// reports true.
	public bool
	// fits reports whether a job has the condition after Hide.
	fits func(j *rebase.Job, f *rebase.Filter) bool
}

// Fields are in the order of the flags in a printed command.
var Fields = []Field{
	{Name: "IDs", Param: "id", Flag: "id", Help: "jobs with these `ids`, such as 17,18; may be repeated", public: true},
	{Name: "Status", Param: "status", Flag: "status", Help: "jobs with this `status`, or 'all'; may be repeated", public: true},
	{Name: "Task", Param: "task", Flag: "task", Help: "jobs of this task", public: true,
		fits: func(j *rebase.Job, f *rebase.Filter) bool { return j.Task == f.Task }},
	{Name: "Lane", Param: "lane", Flag: "lane", Help: "jobs of this lane",
		fits: func(j *rebase.Job, f *rebase.Filter) bool { return j.Lane == f.Lane }},
	{Name: "IdempotencyKey", Param: "key", Flag: "key", Help: "jobs with this idempotency key",
		fits: func(j *rebase.Job, f *rebase.Filter) bool { return j.IdempotencyKey == f.IdempotencyKey }},
	{Name: "ErrorContains", Param: "error", Flag: "error", Help: "jobs whose last error contains this text",
		fits: hasError},
	{Name: "Meta", Param: "meta", Flag: "meta", Help: "jobs with this metadata, `NAME=VALUE`; may be repeated", fits: hasMeta},
	{Name: "Parent", Param: "parent", Flag: "parent", Help: "children of the job with this `id`", public: true},
	{Name: "Family", Param: "family", Flag: "family", Help: "the job with this `id` and all its descendants", public: true},
	{Name: "Sequence", Param: "sequence", Flag: "sequence", Help: "jobs of this sequence",
		fits: func(j *rebase.Job, f *rebase.Filter) bool { return j.Sequence == f.Sequence }},
	{Name: "EventKey", Param: "event", Flag: "event-key", Help: "jobs of the events that were published with this key",
		fits: func(j *rebase.Job, f *rebase.Filter) bool { return strings.HasSuffix(j.IdempotencyKey, ":"+f.EventKey) }},
	{Name: "Payload", Param: "fields", Flag: "payload-fields", Help: "jobs whose payload has the fields of this `JSON`, such as '{\"customer\": 7}'"},
	{Name: "PayloadContains", Param: "payload", Flag: "payload", Help: "jobs whose payload contains this text",
		fits: func(j *rebase.Job, f *rebase.Filter) bool {
			return bytes.Contains(j.Payload, []byte(f.PayloadContains))
		}},
	{Name: "WaitsFor", Param: "waits", Flag: "waits-for", Help: "jobs that wait for this `thing`: " + strings.Join(listing.Kinds, ", "), public: true},
	{Name: "Signal", Param: "signal", Flag: "signal", Help: "jobs that await the signal with this `name`", public: true},
	{Name: "Unreceived", Param: "unreceived", Flag: "unreceived", Help: "jobs that were sent the signal with this `name`, and await another one", public: true},
	{Name: "CreatedAfter", Param: "after", Flag: "created-after", Help: "jobs enqueued at or after this `time`", public: true},
	{Name: "CreatedBefore", Param: "before", Flag: "created-before", Help: "jobs enqueued before this `time`", public: true},
	{Name: "FinishedAfter", Param: "ended-after", Flag: "finished-after", Help: "jobs that ended at or after this `time`", public: true},
	{Name: "FinishedBefore", Param: "ended-before", Flag: "finished-before", Help: "jobs that ended before this `time`", public: true},
}

func hasMeta(j *rebase.Job, f *rebase.Filter) bool {
	for name, value := range f.Meta {
		if shown, ok := j.Meta[name]; !ok || shown != value {
			return false
		}
	}
	return true
}

func (c Field) value(f *rebase.Filter) reflect.Value {
	return reflect.ValueOf(f).Elem().FieldByName(c.Name)
}

// In returns a pointer to the field in a filter.
func (c Field) In(f *rebase.Filter) any { return c.value(f).Addr().Interface() }

// conditions are the fields that a filter sets.
type conditions []Field

func conditionsOf(f *rebase.Filter) conditions {
	return slices.DeleteFunc(slices.Clone(Fields), func(c Field) bool { return c.value(f).IsZero() })
}

// mayBeHidden reports whether Redact may hide a text that the conditions search.
func (list conditions) mayBeHidden() bool {
	return slices.ContainsFunc(list, func(c Field) bool { return !c.public })
}

// match reports whether a job still fits the filter after Hide. Otherwise a search would reveal text that Hide has
// removed.
func (list conditions) match(j *rebase.Job, f *rebase.Filter) bool {
	for _, c := range list {
		fits := c.public
		if c.fits != nil {
			fits = c.fits(j, f)
		}
		if !fits {
			return false
		}
	}
	return true
}

// hasError also searches the error of an expired job's last run, as the listing does.
func hasError(j *rebase.Job, f *rebase.Filter) bool {
	if strings.Contains(j.LastError, f.ErrorContains) {
		return true
	}
	for _, a := range slices.Backward(j.History) {
		if history.Outcome(a.Outcome) != history.Edited {
			return j.LastError == history.Expired && strings.Contains(a.Error, f.ErrorContains)
		}
	}
	return false
}
