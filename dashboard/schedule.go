package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// The screen "schedule" shows the last runs of one schedule. Ended jobs have no index by key, but the job of a slot
// ends after the slot has fired, and usually soon after it. So each search begins at that time.

type schedulePage struct {
	*rebase.ScheduleState
	Runs []slotRun // the latest first
}

// A slotRun is a slot that has fired.
type slotRun struct {
	Slot, Fired time.Time
	Extra       int64       // the job of “Fire now” or RunOnStart, which has no key; otherwise 0
	Key         string      `db:"-"`
	Job         *rebase.Job `db:"-"` // nil if it was not found
	Gone        bool        `db:"-"` // the search was complete
}

// slotsSQL relies on the primary key.
const slotsSQL = `
(select k.slot, k.fired_at, 0::bigint from rebase.schedule_slots k where k.schedule_id = $1 order by k.slot desc limit 10)
union all
select r.slot, r.created_at, r.id from ` + action.RunsSQL + ` r where r.extra and r.slot is not null
order by 1 desc
limit 10`

func (v *view) schedule(ctx context.Context) (page, error) {
	id := v.Query.Get("schedule")
	s, err := selection.Schedule(ctx, v.Queue, id)
	if s == nil {
		return page{}, cmp.Or(err, rebase.ErrNotFound)
	}
	p := &schedulePage{ScheduleState: s}
	err = v.Pool.Read(ctx, pg.Statement{SQL: slotsSQL, Args: []any{id}, Rows: pg.Structs(&p.Runs)})
	for i := range p.Runs {
		r := &p.Runs[i]
		r.Key = selection.SlotKey(id, r.Slot)
		v.findRun(ctx, r, len(p.Runs)-i)
	}
	return page{file: "schedule.html", Title: id, Data: p}, err
}

// findRun finds the job of a slot. left is the number of searches that share the rest of the page's time.
func (v *view) findRun(ctx context.Context, r *slotRun, left int) {
	deadline, _ := ctx.Deadline()
	ctx, cancel := context.WithTimeout(ctx, time.Until(deadline)/time.Duration(min(left, 4)))
	defer cancel()
	for _, f := range []rebase.Filter{{Unfinished: true}, {Status: rebase.StatusFailed, FinishedAfter: r.Fired}, {FinishedAfter: r.Fired}} {
		f.IdempotencyKey = r.Key
		if r.Extra != 0 {
			f = rebase.Filter{IDs: rebase.IDs(r.Extra)}
		}
		f.Limit = 1
		for j, err := range selection.Jobs(ctx, v.Queue, f, v.View(listing.NoPayloads)) {
			v.optional(ctx, "the outcomes of some runs", err)
			if err == nil {
				v.Hide(j)
				r.Job = j
			}
			return
		}
	}
	r.Gone = true
}

// Heading counts the outcomes. That of a job that was deleted or not found in time is unknown.
func (p *schedulePage) Heading() string {
	count := map[rebase.Status]int{}
	unknown := len(p.Runs)
	for _, r := range p.Runs {
		if r.Job != nil {
			unknown--
			count[r.Job.Status]++
		}
	}
	runs := "its last " + format.Plural(len(p.Runs), "run")
	rest := ""
	if unknown > 0 {
		rest = fmt.Sprintf(", and the outcome of %d is unknown", unknown)
	}
	open := count[rebase.StatusPending] + count[rebase.StatusRunning]
	if open > 0 {
		rest += fmt.Sprintf(", with %d not ended yet", open)
	}
	switch {
	case len(p.Runs) == 0:
		return p.ID + " has had no slot recently"
	case open == len(p.Runs):
		return p.ID + ": no run has ended yet"
	case count[rebase.StatusFailed] > 0:
		return fmt.Sprintf("%s: %d of %s failed%s", p.ID, count[rebase.StatusFailed], runs, rest)
	case unknown > 0 && count[rebase.StatusSucceeded] == 0:
		return fmt.Sprintf("%s: the outcome of %d of %s is unknown", p.ID, unknown, runs)
	}
	return fmt.Sprintf("%s: %d of %s succeeded%s", p.ID, count[rebase.StatusSucceeded], runs, rest)
}
