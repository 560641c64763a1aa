package dashboard

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/listing"
	"github.com/rebasejobs/rebase/webhook"
)

// The screen "jobs" lists the jobs that the address selects, the newest first.

const (
	pageSize = 50
	// glance is the time after which a search stops if it has found a job. Most searches are for one job, and most of
	// these jobs are young. Without it, such a search would always take the whole time of a page, to find a second job.
	glance = 200 * time.Millisecond
)

type jobsPage struct {
	selection.Found
	Tasks   []string // the names that the field for the task suggests
	More    bool     // the filter has more than a status and a task
	Of      string   // the query that selects these jobs
	Newest  string   // the address of the first page; "" on the first page
	Older   string   // the address of the next page; "" on the last page
	Ended   string   // the address of the ended jobs with the same key, if there are unfinished ones
	OtherID int64    // the job whose id is the number that the user has searched for as a key; 0 if there is none
	Tabs    []tab
	Running map[int64]*running // the progress by job, if the list has only running jobs
	ByTask  bool               // the list is in the order of the index, and not of time

	MissesBodies bool // the search cannot see the bodies of webhooks
}

func (v *view) jobs(ctx context.Context) (page, error) {
	if text := strings.TrimSpace(v.Query.Get("find")); text != "" {
		return v.find(ctx, text)
	}
	if text := v.Query.Get("payload"); v.ByFields(text) { // each parameter has one meaning, also in actions and commands
		return page{next: v.Self("payload", "", "fields", text)}, nil
	}
	f, err := v.Filter(v.Query)
	if err != nil {
		return v.again(ctx, v.onlyFilter, err), nil
	}
	p := &jobsPage{ByTask: f.Status == rebase.StatusPending, MissesBodies: selection.MissesBodies(f.Filter, webhook.Task, v.HasWebhooks())}
	if err := v.list(ctx, &p.Found, f); err != nil {
		return page{}, err
	}
	q := selection.Of(v.Query)
	p.More = len(q) > len(selection.Of(url.Values{"task": q["task"], "status": q["status"], "state": q["state"]}))
	v.complete(ctx, p, &f)
	p.OtherID, _ = strconv.ParseInt(v.Query.Get("or-job"), 10, 64) // most addresses have none
	p.Of = q.Encode()
	heading := p.heading(&f, q)
	if f.Cursor != "" {
		p.Newest = selection.Link("jobs", q)
	}
	if p.Next != "" {
		p.Older = v.Self("cursor", p.Next)
	}
	if f.IdempotencyKey != "" && len(p.Jobs) > 0 && p.Jobs[0].FinishedAt == nil {
		p.Ended = v.Self("cursor", "", "ended-after", "1970-01-01")
		if f.Status == "" { // the list hides the ended jobs, so its actions must not take them
			var ids []string
			for _, j := range p.Jobs {
				ids = append(ids, fmt.Sprint(j.ID))
			}
			q.Set("id", strings.Join(ids, " "))
			p.Of = q.Encode()
		}
	}
	return page{file: "jobs.html", Title: heading, Data: p}, nil
}

// onlyFilter returns the screen without jobs.
func (v *view) onlyFilter(context.Context) (page, error) {
	return page{file: "jobs.html", Title: "This filter cannot be used", Data: &jobsPage{Tabs: v.tabs()}}, nil
}

// taskNamesSQL reads the small tables only.
const taskNamesSQL = `
select distinct n.task
from rebase.workers w
cross join lateral unnest(w.tasks) n (task)
order by n.task
limit 500`

// complete adds the parts without which the page is still useful.
func (v *view) complete(ctx context.Context, p *jobsPage, f *selection.Selection) {
	p.Tabs = v.tabs()
	v.readWaits(ctx, p.Jobs)
	if f.Status == rebase.StatusRunning {
		p.Running = v.running(ctx, "the progress of the jobs", p.Jobs...)
	}
	v.optional(ctx, "the tasks that the filter suggests", v.Pool.Read(ctx, pg.Statement{SQL: taskNamesSQL, Rows: pg.Column(&p.Tasks)}))
	if !p.More {
		v.optional(ctx, "the numbers of the tabs", v.countTabs(ctx, p.Tabs, f.Task))
	}
}

// list reads a page of jobs. Pending jobs are in the order of their index, by task, lane and run time: sorting them by
// age would read all.
func (v *view) list(ctx context.Context, s *selection.Found, f selection.Selection) error {
	f.Newest = f.Status != rebase.StatusPending
	f.Payloads = listing.Excerpts
	if f.IdempotencyKey != "" && f.Status == "" && f.FinishedAfter.IsZero() && f.FinishedBefore.IsZero() {
		// Unfinished jobs have an index by key. Ended jobs are searched only if there is no unfinished one.
		for _, status := range []rebase.Status{rebase.StatusRunning, rebase.StatusPending} {
			unfinished := f
			unfinished.Status = status
			unfinished.Newest = false
			unfinished.Cursor = ""
			if err := v.Search(ctx, s, unfinished, pageSize); err != nil || len(s.Jobs) == pageSize {
				return err
			}
		}
		f.FinishedAfter = time.Unix(0, 0)
		if len(s.Jobs) > 0 {
			return nil
		}
	}
	first, cancel := context.WithTimeout(ctx, v.glance)
	defer cancel()
	err := v.Search(first, s, f, pageSize)
	endedEarly := selection.TimedOut(first, err) || !s.Back.IsZero()
	if len(s.Jobs) == 0 && endedEarly {
		f.Cursor = cmp.Or(s.Next, f.Cursor)
		s.Next = ""
		s.Back = time.Time{}
		err = v.Search(ctx, s, f, pageSize)
	}
	return err
}

// describeConditions returns the words for a query that follow the word "jobs". They leave out the status and the state.
func describeConditions(q url.Values) string {
	var text strings.Builder
	rest := selection.Of(q)
	rest.Del("status")
	rest.Del("state")
	for _, c := range [][2]string{
		{"task", " of %s"}, {"lane", " in lane %s"}, {"sequence", " in sequence %s"}, {"key", " with the key %s"}, {"event", " of events with the key %s"},
		{"signal", " awaiting the signal %s"}, {"unreceived", " with the unreceived signal %s"},
		{"fields", " whose payload has %s"}, {"payload", " whose payload contains %s"}, {"error", " whose error contains %s"},
		{"parent", " for which job %s waits"}, {"family", " in the family of job %s"}, {"id", " among the ids %s"},
	} {
		if rest.Has(c[0]) {
			fmt.Fprintf(&text, c[1], format.Short(60, rest.Get(c[0])))
			rest.Del(c[0])
		}
	}
	if words := format.Waited[rest.Get("waits")]; words != "" {
		text.WriteString(" waiting for " + words)
		rest.Del("waits")
	}
	if len(rest) > 0 {
		text.WriteString(" for this filter")
	}
	return text.String()
}

// heading describes the list as a sentence would.
func (p *jobsPage) heading(f *selection.Selection, q url.Values) string {
	text := strings.TrimSpace(cmp.Or(q.Get("state"), q.Get("status"))+" jobs") + describeConditions(q)
	order := ", newest first"
	if p.ByTask {
		order = ", by task, lane and due time"
	}
	switch {
	case len(p.Jobs) == 0 && !p.Back.IsZero():
		return "No " + text + " found yet"
	case len(p.Jobs) == 0 && f.Cursor != "":
		return "No more " + text
	case len(p.Jobs) == 0:
		return "No " + text
	case p.Next == "" && f.Cursor == "" && len(p.Jobs) == 1:
		return "1 " + strings.Replace(strings.Replace(text, "jobs", "job", 1), "waiting for their", "waiting for its", 1)
	case p.Next == "" && f.Cursor == "":
		return format.Number(len(p.Jobs)) + " " + text + order
	}
	return strings.ToUpper(text[:1]) + text[1:] + order
}

// HiddenConditions returns the conditions of the address for which the page has no field so far. The filter's form must
// send them again, or the list would grow when the operator adds a condition. Ids are the result of an earlier step, so
// a new search does not keep them.
func (v *view) HiddenConditions() url.Values {
	hidden := selection.Of(v.Query)
	hidden.Del("id")
	for _, name := range v.placed {
		hidden.Del(name)
	}
	return hidden
}

// SearchHint returns the likely reason for which a search for a text in payloads or a key has found nothing, or "".
func (v *view) SearchHint() string {
	if !v.Texts() {
		return ""
	}
	return selection.Hint(cmp.Or(v.Query.Get("payload"), v.Query.Get("key")), v.Query.Has("payload"))
}

// Condition returns a field of the filter.
func (v *view) Condition(name, label, placeholder string) field {
	return v.Field(name, label, v.Query.Get(name), placeholder)
}

// Filled returns the optional columns that have a value.
func (p *jobsPage) Filled() (has struct{ Lanes, Sequences, Keys, Durations, Errors bool }) {
	for _, j := range p.Jobs {
		has.Lanes = has.Lanes || j.Lane != ""
		has.Sequences = has.Sequences || j.Sequence != ""
		has.Keys = has.Keys || j.IdempotencyKey != ""
		has.Durations = has.Durations || format.RunTime(j) != ""
		has.Errors = has.Errors || j.LastError != ""
	}
	return has
}

// Excerpt returns the beginning of a job's payload or, in a search, the part with the text.
func (v *view) Excerpt(j *rebase.Job) string {
	raw := j.Payload
	before := ""
	if string(raw) == "null" {
		return ""
	}
	if at := bytes.Index(raw, []byte(v.Query.Get("payload"))); at > 15 {
		raw = raw[at-12:]
		before = "…"
	}
	return before + format.Short(200, strings.ToValidUTF8(string(raw[:min(len(raw), 1000)]), ""))
}
