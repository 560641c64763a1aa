package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/pg"
)

// The screen "schedules" shows which schedule fires next, and which ones cannot fire. The question before a schedule
// is deleted is on the same screen.

type schedulesPage struct {
	List   []*rebase.ScheduleState
	Halted []*rebase.ScheduleState
	Delete *rebase.ScheduleState // the schedule to delete, if the user confirms it
	Last   map[string]outcome    // by schedule
	First  string                // the id at which the page begins; "" on the first page
	Next   string                // that of the next page; "" on the last page
}

// shownSchedules is the maximum number of schedules on a page.
const shownSchedules = 200

func (v *view) schedules(ctx context.Context) (page, error) {
	p := &schedulesPage{Last: map[string]outcome{}, First: v.Query.Get("first")}
	var err error
	p.List, err = selection.Schedules(ctx, v.Queue, p.First, shownSchedules+1)
	if id := v.Query.Get("delete"); err == nil && id != "" && v.Operator != "" {
		p.Delete, err = selection.Schedule(ctx, v.Queue, id)
	}
	if err != nil {
		return page{}, err
	}
	if len(p.List) > shownSchedules {
		p.Next = p.List[shownSchedules].ID
		p.List = p.List[:shownSchedules]
	}
	var next time.Time
	for _, s := range p.List {
		s.Zone = cmp.Or(s.Zone, "UTC")
		if s.Error != "" && !s.Paused {
			s.Error = v.Rejection(s.Error)
			p.Halted = append(p.Halted, s)
		}
		earliest := next.IsZero() || s.NextRunAt.Before(next)
		if earliest && !s.NextRunAt.IsZero() {
			next = s.NextRunAt
		}
	}
	v.optional(ctx, "the last outcomes", v.readOutcomes(ctx, p.List, p.Last))
	return page{file: "schedules.html", Title: p.heading(v.Now, next), Data: p}, nil
}

// heading describes the schedules. next is their earliest firing, or zero if none fires.
func (p *schedulesPage) heading(now, next time.Time) string {
	n := format.Plural(len(p.List), "schedule")
	paged := p.First != "" || p.Next != ""
	if paged {
		n += " on this page"
	}
	switch {
	case p.Delete != nil:
		return "Delete schedule " + p.Delete.ID + "?"
	case len(p.List) == 0 && paged:
		return "There are no more schedules"
	case len(p.List) == 0:
		return "There are no schedules"
	case len(p.Halted) > 0:
		return fmt.Sprintf("%d of %s cannot fire", len(p.Halted), n)
	case next.IsZero() && paged:
		return "No schedule on this page fires: all are paused"
	case next.IsZero():
		return "No schedule fires: all are paused"
	case next.After(now):
		return fmt.Sprintf("The next of %s fires in %s", n, format.Age(next.Sub(now)))
	case now.Sub(next) > time.Minute:
		return fmt.Sprintf("Schedules are late by %s: no worker fires them", format.Age(now.Sub(next)))
	}
	return "A schedule is due to fire now"
}

// firedSQL finds the job that FireSchedule has made after the time $2, because that call returns no id.
const firedSQL = `select r.id from ` + action.RunsSQL + ` r where r.extra and r.created_at > $2 order by r.id desc limit 1`

// Workers fire a schedule without changing its updated_at. These statements rely on the primary keys.
var (
	scheduleState = stateSince("the schedule has changed", `select s.updated_at > $2 from rebase.schedules s where s.id = $1`, "schedule")
	firingState   = stateSince("the schedule has fired or changed", `
select greatest(s.updated_at, (select k.fired_at from rebase.schedule_slots k where k.schedule_id = $1 order by k.slot desc limit 1)) > $2
  or exists (`+firedSQL+`)
from rebase.schedules s
where s.id = $1`, "schedule")
)

func (v *view) askFire(ctx context.Context) (question, error) {
	id := v.Query.Get("schedule")
	warning, err := action.Overlap(ctx, v.Pool, id)
	q := question{Heading: "Fire schedule " + id + " now?", Effects: []string{cmp.Or(warning, "This enqueues a job of the schedule.")}, Button: "Fire now", Back: "schedules"}
	q.Action = selection.Link("schedules", url.Values{"do": {"fire"}, "schedule": {id}, "asked": {"1"}})
	return q, err
}

func (v *view) fire(ctx context.Context) (effect, error) {
	id := v.Query.Get("schedule")
	e := v.effectOn("schedule")
	warning, err := action.Overlap(ctx, v.Pool, id)
	if warning != "" && !v.Query.Has("asked") {
		return v.ask("schedule"), nil
	}
	if err == nil {
		err = v.Queue.FireSchedule(ctx, id)
	}
	if err != nil {
		return e, err
	}
	var job int64
	_ = v.Pool.Read(ctx, pg.Statement{SQL: firedSQL, Args: []any{id, v.Now}, Rows: pg.Scan(&job)}) // only the link would be missing
	e.jobs = 1
	e.report.Set("job", fmt.Sprint(job))
	return e, nil
}

// timing describes the slots of a schedule with an interval.
func timing(every time.Duration) string {
	switch {
	case every%time.Hour == 0:
		return fmt.Sprintf("every %d h", every/time.Hour)
	case every%time.Minute == 0:
		return fmt.Sprintf("every %d min", every/time.Minute)
	}
	return fmt.Sprintf("every %d s", every/time.Second)
}
