package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/notation"
)

// The limits on the screen "task", which operators change at run time. A new limit replaces the one of the same task or
// lane.

// periods are the choices for a rate in the form.
var periods = []struct {
	Name string
	per  time.Duration
}{{"second", time.Second}, {"minute", time.Minute}, {"hour", time.Hour}, {"day", 24 * time.Hour}}

// periodName returns the name of a period or, if it has none, its duration.
func periodName(d time.Duration) string {
	for _, p := range periods {
		if d == p.per {
			return p.Name
		}
	}
	return d.String()
}

// rate formats a rate.
func rate(r rebase.Rate) string {
	if r.Jobs == 0 {
		return ""
	}
	name := periodName(cmp.Or(r.Per, time.Second))
	if strings.ContainsAny(name, "0123456789") {
		return fmt.Sprintf("%s in %s", format.Plural(r.Jobs, "job"), name)
	}
	return fmt.Sprintf("%s per %s", format.Plural(r.Jobs, "job"), name)
}

// A limit is a row of the limits that were set at run time.
type limit struct {
	rebase.Limits
	OfTask bool // the limit belongs to the task, and not to a lane, whose name may be hidden
	Whole  bool // the lane is not redacted
}

// A limitForm contains the limits of the task or of a lane, because setting limits replaces all of them.
type limitForm struct {
	rebase.Limits
	Periods []string
	Per     string // the chosen one
	Kept    string // the current rate with its burst, which has no field
}

// limits returns the limits of a task as this user may see them, and the form for those of a lane or, if it is "", of
// the task.
func (v *view) limits(task, lane string, all []rebase.Limits) (list []limit, form limitForm) {
	form = limitForm{Limits: rebase.Limits{Task: task, Lane: lane}, Per: "minute"}
	for _, p := range periods {
		form.Periods = append(form.Periods, p.Name)
	}
	for _, l := range all {
		one := limit{Limits: l, OfTask: l.Lane == ""}
		one.Lane, one.Whole = v.VisibleLane(task, l.Lane)
		list = append(list, one)
		if l.Lane != lane || !one.Whole {
			continue
		}
		form.Limits = l
		if l.Rate.Jobs > 0 {
			form.Per = periodName(l.Rate.Per)
			form.Kept = kept(l.Rate) + " " + strconv.Itoa(l.Rate.Burst)
			if !slices.Contains(form.Periods, form.Per) {
				form.Periods = append(form.Periods, form.Per)
			}
		}
	}
	return list, form
}

func kept(r rebase.Rate) string { return fmt.Sprint(r.Jobs, r.Per.Microseconds()) }

// changeLimits sets the limits that the form contains, or removes them if it is empty.
func (v *view) changeLimits(ctx context.Context) (effect, error) {
	l := rebase.Limits{Task: v.Query.Get("task"), Lane: v.Query.Get("lane")}
	e := effect{page: redirect("task", url.Values{"task": {l.Task}}), about: []any{"task", l.Task}}
	if v.Query.Get("remove") == "" {
		l.Lane = cmp.Or(l.Lane, v.r.PostFormValue("lane"))
		for name, n := range map[string]*int{"slots": &l.Slots, "jobs": &l.Rate.Jobs} {
			if s := strings.TrimSpace(v.r.PostFormValue(name)); s != "" {
				var err error
				*n, err = strconv.Atoi(s)
				if err != nil || *n < 1 {
					return e, &rebase.PayloadError{Field: name, Reason: "want a number above zero"}
				}
			}
		}
		if l.Rate.Jobs > 0 {
			l.Rate.Per, _ = notation.ParsePeriod(cmp.Or(v.r.PostFormValue("per"), "second")) // 0 after an error
			if l.Rate.Per == 0 {
				return e, &rebase.PayloadError{Field: "per", Reason: "want second, minute, hour, day or a duration such as 10s"}
			}
			if burst, same := strings.CutPrefix(v.r.PostFormValue("kept"), kept(l.Rate)+" "); same {
				// another rate has another default
				l.Rate.Burst, _ = strconv.Atoi(burst)
			}
		}
		l.Paused = v.r.PostFormValue("paused") != ""
		l.Reason = v.reason("set")
	}
	e.about = append(e.about, "lane", l.Lane, "slots", l.Slots, "rate", rate(l.Rate), "paused", l.Paused)
	if !limiting(l) { // SetLimits would end a hold without making the refused jobs due
		var err error
		if _, e.jobs, err = action.EndHold(ctx, v.Queue, l.Task, l.Lane); err != nil {
			return e, err
		}
	}
	return e, v.Queue.SetLimits(ctx, l)
}

func limiting(l rebase.Limits) bool { return l.Slots > 0 || l.Rate.Jobs > 0 || l.Paused }

// changeLane pauses or resumes a lane, or ends its hold. Its other limits stay.
func (v *view) changeLane(ctx context.Context) (effect, error) {
	task, lane := v.Query.Get("task"), v.Query.Get("lane")
	e := v.onTask("lane", lane)
	var err error
	switch v.Query.Get("do") {
	case "pause-lane":
		err = bridge.PauseLane(ctx, v.Queue, task, lane, v.Operator)
	case "resume-lane":
		err = v.Queue.ResumeLane(ctx, task, lane)
	case "end-hold":
		_, e.jobs, err = action.EndHold(ctx, v.Queue, task, lane)
	}
	return e, err
}
