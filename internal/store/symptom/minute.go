package symptom

import (
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
)

// The jobs that have ended in the last minute, counted in the table. The figures of the charts lag, so they would miss
// the start of a flood, and the successes that follow a few early failures.

// countedEnds is the maximum number of jobs that are read from each index, over all tasks.
const countedEnds = 20_000

// A minute counts the jobs of a task that have ended in the last minute.
type minute struct{ ended, succeeded int }

// minuteSQL relies on jobs_finished_at and jobs_dead. It reads jobs only if $2 is true, or if the last hour has enough
// dead letters for a shortfall.
const minuteSQL = `
select x.task, count(*)::int, (count(*) filter (where x.status = 'succeeded'))::int
from (
  (select p.task, p.status from rebase.jobs p
  where not p.dead and p.finished_at > now() - interval '1 min' order by p.finished_at desc limit $1)
  union all
  (select p.task, 'failed' from rebase.jobs p
  where p.dead and p.finished_at > now() - interval '1 min' order by p.finished_at desc limit $1)
) x
where $2::boolean or (
  select true from rebase.jobs p where p.dead and p.finished_at > now() - interval '1 hour' order by p.finished_at desc offset 2 limit 1)
group by x.task`

// HasBacklog reports whether the task's ready jobs are more than a brief wait for a slot.
func (t Task) HasBacklog() bool { return t.Ready >= 1000 || t.OldestReady >= 10*time.Second }

func (e *examination) readMinute(backlog bool) pg.Statement {
	var task string
	var m minute
	return pg.Statement{SQL: minuteSQL, Args: []any{countedEnds, backlog}, Rows: pg.Each(func() { e.of(task).minute = m }, &task, &m.ended, &m.succeeded)}
}

// setEnded sets Ended in the tasks that have a backlog.
func (e *examination) setEnded() {
	all := 0
	for _, s := range e.signs {
		all += s.minute.ended
	}
	for _, name := range e.tasksWith((*Task).HasBacklog) {
		t := e.task(name)
		counted := e.of(name).minute.ended
		reported := 0 // in the present minute; a short retention can have deleted these jobs
		if past := e.past[name]; len(past) > 0 && e.ago(past[0].Start) < time.Minute {
			reported = past[0].Succeeded + past[0].Dead
		}
		t.Ended = max(counted, reported)
		t.MoreEnded = all >= countedEnds || reported > counted
	}
}
