package action

import (
	"context"
	"fmt"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// NoOverlap applies only to the slots that workers fire. So an operator gets a question before firing such a schedule.

// RunsSQL has the jobs of the schedule $1 that can be found without their keys: the first 1,000 of its lane, by
// jobs_unfinished, and the newest 1,000 and last_job, by the primary key.
const RunsSQL = `(
  select distinct j.id, j.slot, j.created_at, j.finished_at, j.idempotency_key is null as extra, s.no_overlap
  from rebase.schedules s
  cross join lateral (
    (select * from rebase.jobs p where p.finished_at is null and p.crashes = 0 and p.task = s.task and p.lane = s.lane order by p.run_at, p.id limit 1000)
    union all (select * from rebase.jobs p order by p.id desc limit 1000)
    union all (select * from rebase.jobs p where p.id = s.last_job)
  ) j
  where s.id = $1 and (j.id = s.last_job or ` + listing.OfScheduleSQL + `))`

const overlapSQL = `select r.id from ` + RunsSQL + ` r where r.no_overlap and r.finished_at is null order by r.id limit 1`

// Overlap returns a warning if the schedule has NoOverlap and an unfinished job, and otherwise "".
func Overlap(ctx context.Context, pool pg.Pool, schedule string) (string, error) {
	var job int64
	err := pool.Read(ctx, pg.Statement{SQL: overlapSQL, Args: []any{schedule}, Rows: pg.Scan(&job)})
	if err != nil || job == 0 {
		return "", err
	}
	return fmt.Sprintf("The schedule has NoOverlap, and its job %d has not ended. The new job can run at the same time as that one.", job), nil
}
