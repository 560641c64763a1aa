package claimer

import (
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/worker/claimer/claimsql"
	"github.com/rebasejobs/rebase/internal/worker/claimer/planner"
	"github.com/rebasejobs/rebase/internal/worker/claimer/turns"
)

// Claims do not skip expired jobs, because each claim and each poll would then read all of them, and the other tasks
// would wait. A claim takes such a job without a token, and the dispatcher has it cancelled.
//
// In a lasting overload, jobs expire at the head of their lane faster than small claims remove them. So for a while after
// a task has delivered an expired job, each of its claims first cancels those at the heads, in the same transaction. That
// continues for as long as it finds jobs: each claim of only expired jobs makes the task rest, and its rate loses that time.

// clearFor is the time for which that happens.
const clearFor = time.Second

// noteExpired records the tasks whose expired jobs a committed fetch has taken or cleared.
func (k *Claimer) noteExpired(f *fetch, sent, now time.Time) {
	for _, p := range f.Parts {
		stillOverloaded := f.cleared > 0 && sent.Before(k.clearUntil[p.Task.Name])
		if p.Expired > 0 || stillOverloaded {
			k.clearUntil[p.Task.Name] = now.Add(clearFor)
		}
	}
}

// clearHeads returns the statements that must precede the fetches.
func (k *Claimer) clearHeads(v claimsql.Variant, c *planner.Claim, fetches []*fetch) (statements []pg.Statement) {
	needsIt := func(p turns.Part) bool { return c.Sent.Before(k.clearUntil[p.Task.Name]) }
	for _, f := range fetches {
		if f.Isolated || !slices.ContainsFunc(f.Parts, needsIt) {
			continue
		}
		var tasks []string
		for _, p := range f.Parts {
			tasks = append(tasks, slices.Repeat([]string{p.Task.Name}, len(p.Lanes))...)
		}
		args := k.lanesOf(f, c.FromHeads)
		args["tasks"] = tasks
		args["notify"] = k.Notify
		st := v.Statement(claimsql.ExpireHeads, args)
		st.Rows = pg.Scan(&f.cleared)
		statements = append(statements, st)
	}
	return statements
}
