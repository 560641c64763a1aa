package claimer

import (
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/worker/claimer/claimsql"
	"github.com/rebasejobs/rebase/internal/worker/claimer/floor"
	"github.com/rebasejobs/rebase/internal/worker/claimer/planner"
)

// Polls and peeks only read. Each is one statement for all its tasks, and writes its rows into the step's findings.

// pageLanes limits the lanes of a task in one statement. Each lane takes 5 to 10 µs.
const pageLanes = 2000

// poll sends one page of a poll.
func (k *Claimer) poll(p *planner.Poll) error {
	var replaced bool
	var statements []pg.Statement
	if p.FirstPage {
		p.Found.Sent = time.Now()
		// Open comes first: a transaction that it reports as ended must be visible to all other statements.
		if p.Full {
			statements = append(statements, pg.Statement{SQL: claimsql.Open, Args: []any{p.Draw}, Rows: pg.Scan(&p.Found.Oldest, &p.Found.Drawn)})
		}
		// a wake-up can also be for a replacement or a nudge
		statements = append(statements, k.Upkeep.Find(&replaced)...)
	}
	if err := k.round(append(statements, poll(k.variant(), &p.Reads))...); err != nil {
		return err
	}
	if replaced {
		k.Upkeep.Found(false)
	}
	k.d.Lock()
	defer k.d.Unlock()
	k.planner.Polled(p, time.Now())
	return nil
}

// peek returns the statement for r.Peeks.
func peek(v claimsql.Variant, r *planner.Reads) pg.Statement {
	var ord int
	var us *int64
	v.Replacements = false // a job that a replacement postpones is rare, and the poll after the peek leaves it out
	st := v.Statement(claimsql.Peek, r.Peeks)
	st.Rows = pg.Each(func() {
		if d := pg.Microseconds(us); d >= 0 {
			r.Found.DueIn(r.Peeks[ord-1], d)
		}
	}, &ord, &us)
	return st
}

// poll returns the statement for r.Polls. It reaches back a little further than asked, for transactions that commit
// late.
func poll(v claimsql.Variant, r *planner.Reads) pg.Statement {
	var tasks, afters []string
	var unlaned []bool
	ages := make([]int64, len(r.Polls))
	for i, t := range r.Polls {
		tasks = append(tasks, t.Task)
		unlaned = append(unlaned, t.Unlaned)
		afters = append(afters, t.After)
		if !t.FromHeads() {
			ages[i] = (r.Found.Sent.Sub(t.Since) + floor.Lag).Microseconds()
		}
	}
	var ord int
	var lanes, isolated []string
	var us *int64
	var last *string
	var held bool
	var limits planner.Limits
	st := v.Statement(claimsql.Poll, tasks, unlaned, afters, ages, pageLanes)
	st.Rows = pg.Each(func() {
		task := tasks[ord-1]
		if len(lanes) > 0 {
			r.Found.Lanes[task] = append(r.Found.Lanes[task], lanes...)
		}
		if d := pg.Microseconds(us); d >= 0 {
			r.Found.DueIn(task, max(d, 1))
		}
		r.Found.Isolated[task] = isolated
		r.Found.Held[task] = r.Found.Held[task] || held
		r.Found.Limits[task] = limits
		if last != nil {
			r.Found.After[task] = *last
		}
	}, &ord, &lanes, &isolated, &us, &last, &held, &limits.Overridden, &limits.RateLimited)
	return st
}
