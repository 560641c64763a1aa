package claimer

import (
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/worker/claimer/claimsql"
	"github.com/rebasejobs/rebase/internal/worker/claimer/turns"
)

// Claims do not skip expired jobs, because each claim and each poll would then read all of them, and the other tasks
// would wait. A claim takes such a job without a token, and the dispatcher has it cancelled.
//
// In a lasting overload, jobs expire at the head of their lane faster than small claims remove them. So for a while after
// a task has delivered an expired job, each of its claims first cancels those at the heads, in the same transaction.

// clearFor is the time for which that happens.
const clearFor = time.Second

// noteExpired records the tasks whose expired jobs a committed fetch has taken.
func (k *Claimer) noteExpired(f *fetch, now time.Time) {
	for _, p := range f.Parts {
		if p.Expired > 0 {
			k.clearUntil[p.Task.Name] = now.Add(clearFor)
		}
	}
}

// clearHeads returns the statements that must precede the fetches. They add the jobs that they cancel to expired.
func (k *Claimer) clearHeads(v claimsql.Variant, fetches []*fetch, fromHeads bool, expired *int) (statements []pg.Statement) {
	now := time.Now()
	needsIt := func(p turns.Part) bool { return now.Before(k.clearUntil[p.Task.Name]) }
	for _, f := range fetches {
		if f.Isolated || !slices.ContainsFunc(f.Parts, needsIt) {
			continue
		}
		var tasks []string
		for _, p := range f.Parts {
			tasks = append(tasks, slices.Repeat([]string{p.Task.Name}, len(p.Lanes))...)
		}
		args := k.lanesOf(f, fromHeads)
		args["tasks"] = tasks
		args["notify"] = k.Notify
		st := v.Statement(claimsql.ExpireHeads, args)
		var n int
		st.Rows = pg.Each(func() { *expired += n }, &n)
		statements = append(statements, st)
	}
	return statements
}
