package schedules

import (
	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/pg"
)

// The schedules whose last run has failed. The row of a schedule does not record outcomes, so the job of its last slot
// is found by its key.

// A Failure is the job of a schedule's last slot, if its latest run has failed.
type Failure struct {
	Job  int64
	Dead bool // otherwise the job will run again
}

// failedSQL relies on jobs_key, and reads the latest 2,000 dead letters by jobs_dead.
var failedSQL = `
with last as materialized (
  select s.id, s.task, ` + keyHashSQL(slotKeySQL("s.id", "s.last_slot")) + ` as hash from rebase.schedules s where s.last_slot is not null
)
select s.id, d.id, true
from (select p.id, p.task, p.key_hash from rebase.jobs p where p.dead order by p.finished_at desc limit 2000) d
join last s on s.task = d.task and s.hash = d.key_hash
union all
select s.id, j.id, false
from last s
cross join lateral (
  select p.* from rebase.jobs p where p.task = s.task and p.key_hash = s.hash and p.finished_at is null and p.key_hash is not null limit 1) j
where j.status = 'pending' and ` + history.RetriesItsError("j", history.LastEntry("j"))

// ReadFailed returns the statement that reads the failures into a map, by schedule.
func ReadFailed(into map[string]Failure) pg.Statement {
	var id string
	var f Failure
	return pg.Statement{SQL: failedSQL, Rows: pg.Each(func() { into[id] = f }, &id, &f.Job, &f.Dead)}
}
