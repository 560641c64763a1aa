package health

import (
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/upkeep/activity"
)

// Tasks that catch up after a pause or an outage. Neither leaves a record when it ends, but the figures of the charts have a gap.
// If the figures are missing, the whole wait counts.

// heldSinceSQL reads running jobs by the ids in rebase.claims.
const heldSinceSQL = `
select x.task, min(coalesce(x.started_at, x.updated_at))
from ` + schema.Held + `
where x.task = any($1::text[])
group by x.task`

// readResumed finds the late tasks that ran no job for half of their wait, and have since been running for less than their jobs may wait.
func (st *state) readResumed() {
	var tasks []string
	for _, t := range st.Tasks {
		if st.lateLevel(t) == Act && !t.Stalled {
			tasks = append(tasks, t.Task)
		}
	}
	if tasks == nil || !activity.Readable(st.access) {
		return
	}
	past := map[string]activity.Past{}
	held := map[string]time.Time{}
	var task string
	var since time.Time
	st.read(
		pg.Statement{SQL: heldSinceSQL, Args: []any{tasks}, Rows: pg.Each(func() { held[task] = since }, &task, &since)},
		activity.ReadPast(tasks, past),
	)
	for _, name := range tasks {
		t := st.task(name)
		if at := past[name].Resumed(held[name], t.Behind/2); st.err == nil && st.At.Sub(at) < tooLong(t) {
			st.resumed[name] = true
		}
	}
}
