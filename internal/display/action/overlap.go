package action

import (
	"context"
	"fmt"

	"github.com/rebasejobs/rebase/internal/pg"
)

// NoOverlap applies only to the slots that workers fire. So an operator gets a question before firing such a schedule.

// overlapSQL finds last_job by the primary key, or else a job of the schedule among the first 1,000 of its lane, by
// jobs_unfinished. A job that an operator has fired has a slot, but no key.
const overlapSQL = `
select coalesce(
  (select j.id from rebase.jobs j where j.id = s.last_job and j.finished_at is null),
  (select x.id
  from (
    select p.id, p.slot, p.idempotency_key, p.payload from rebase.jobs p
    where p.finished_at is null and p.crashes = 0 and p.task = s.task and p.lane = s.lane
    order by p.run_at, p.id
    limit 1000
  ) x
  where x.slot is not null and coalesce(starts_with(x.idempotency_key, s.id || '@'), x.payload = s.payload)
  limit 1), 0)
from rebase.schedules s
where s.id = $1 and s.no_overlap`

// Overlap returns a warning if the schedule has NoOverlap and an unfinished job, and otherwise "".
func Overlap(ctx context.Context, pool pg.Pool, schedule string) (string, error) {
	var job int64
	err := pool.Read(ctx, pg.Statement{SQL: overlapSQL, Args: []any{schedule}, Rows: pg.Scan(&job)})
	if err != nil || job == 0 {
		return "", err
	}
	return fmt.Sprintf("The schedule has NoOverlap, and its job %d has not ended. The new job can run at the same time as that one.", job), nil
}
