package dashboard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/notation"
	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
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
	var err error
	e.jobs, err = v.setLimits(ctx, l)
	return e, err
}

// rateLimitedSQL returns the jobs that have caused the current hold of a lane, and so wait until its end. It relies on
// jobs_unfinished.
var rateLimitedSQL = `
select x.id
from rebase.limits l
cross join lateral (
  select p.id, ` + history.LastEntry("p") + ` as last
  from rebase.jobs p
  where p.finished_at is null and p.crashes = 0 and p.task = l.task and p.lane = l.lane and p.run_at > now() and p.run_at < l.held_until + interval '1 min'
  order by p.run_at desc, p.id desc
  limit 1000
) x
where l.task = $1 and l.lane = $2 and l.held_until > now() and x.last ->> 'outcome' = 'snoozed' and x.last ->> 'error' <> ''`

// setLimits sets limits. If that ends a hold, it makes the rate-limited jobs due, and returns their number.
func (v *view) setLimits(ctx context.Context, l rebase.Limits) (released int, err error) {
	access, err := schema.AccessOf(ctx, v.Pool)
	var ids []int64
	if err == nil && !limiting(l) && access.Can("select", schema.Limits) {
		err = v.Pool.Read(ctx, pg.Statement{SQL: rateLimitedSQL, Args: []any{l.Task, l.Lane}, Rows: pg.Column(&ids)})
	}
	if err == nil {
		err = v.Queue.SetLimits(ctx, l)
	}
	if err != nil || len(ids) == 0 {
		return 0, err
	}
	return v.Queue.RunNow(ctx, rebase.Filter{IDs: ids})
}

func limiting(l rebase.Limits) bool { return l.Slots > 0 || l.Rate.Jobs > 0 || l.Paused }

// changeLane pauses or resumes a lane, or ends its hold. Its other limits stay.
func (v *view) changeLane(ctx context.Context, do string, back page) (effect, error) {
	l := rebase.Limits{Task: v.Query.Get("task"), Lane: v.Query.Get("lane")}
	e := effect{page: back, about: []any{"task", l.Task, "lane", l.Lane}}
	s, err := v.Queue.Stats(ctx)
	if err != nil {
		return e, err
	}
	for _, t := range s.Tasks {
		if i := slices.IndexFunc(t.Limits, func(o rebase.Limits) bool { return o.Task == l.Task && o.Lane == l.Lane }); i >= 0 {
			l = t.Limits[i]
		}
	}
	if do == "end-hold" { // only the removal of all limits ends a hold
		e.jobs, err = v.setLimits(ctx, rebase.Limits{Task: l.Task, Lane: l.Lane})
		if !limiting(l) {
			return e, err
		}
		l.Reason = v.reason("kept")
		return e, errors.Join(err, v.Queue.SetLimits(context.WithoutCancel(ctx), l))
	}
	l.Paused = do == "pause-lane"
	l.Reason = v.reason("set")
	e.jobs, err = v.setLimits(ctx, l)
	return e, err
}
