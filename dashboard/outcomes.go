package dashboard

import (
	"context"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/insert"
)

// The last outcome of each schedule in a list. Ended jobs have no index by key, so one statement examines a limited
// number of the jobs that ended after each slot fired. An outcome that it does not find is unknown.

// An outcome is the job of a schedule's last slot, or the job of RunOnStart if that is newer. It is zero if it is
// unknown.
type outcome struct {
	ID      int64
	Status  rebase.Status
	Fired   time.Time
	Retries bool // the job has failed, and waits for its next attempt
}

// examinedJobs is the number of jobs that are read from each index, over all schedules.
const examinedJobs = 50_000

// outcomesSQL finds last_job by the primary key, or else the jobs with the key hashes $4. It relies on jobs_key,
// jobs_dead and jobs_finished_at, and reads $5 entries at most. Without a slot, fired.at is null, and it reads none.
var outcomesSQL = `
select s.id, j.id, j.status, j.created_at, j.status = 'pending' and exists (
  select from rebase.jobs p where p.id = j.id and ` + history.RetriesItsError("p", history.LastEntry("p")) + ` offset 0)
from rows from (unnest($1::text[]), unnest($2::text[]), unnest($3::timestamptz[]), unnest($4::bytea[])) s (id, task, slot, hash)
cross join lateral (
  select coalesce((select k.fired_at from rebase.schedule_slots k where k.schedule_id = s.id and k.slot = s.slot), nullif(s.slot, '0001-01-01 00:00Z')) as at offset 0) fired
cross join lateral (
  (select p.id, p.status, p.created_at from rebase.jobs p
  where p.id = (select c.last_job from rebase.schedules c where c.id = s.id) and (p.created_at < fired.at) is not true)
  union all
  (select p.id, p.status, p.created_at from rebase.jobs p where p.task = s.task and p.key_hash = s.hash and p.finished_at is null and p.key_hash is not null)
  union all` + endedRunSQL(`p.dead`) + `
  union all` + endedRunSQL(`not p.dead`) + `
  limit 1
) j`

func endedRunSQL(index string) string {
	return `
  (select e.id, e.status, e.created_at
  from (select p.id, p.status, p.created_at, p.key_hash from rebase.jobs p where ` + index + ` and p.finished_at >= fired.at order by p.finished_at limit $5) e
  where e.key_hash = s.hash)`
}

// readOutcomes adds the outcomes that it finds to a map, by schedule.
func (v *view) readOutcomes(ctx context.Context, schedules []*rebase.ScheduleState, into map[string]outcome) error {
	var ids, tasks []string
	var slots []time.Time
	var hashes [][]byte
	for _, s := range schedules {
		ids = append(ids, s.ID)
		tasks = append(tasks, s.Task)
		slots = append(slots, s.LastSlot)
		hashes = append(hashes, insert.KeyHash(selection.SlotKey(s.ID, s.LastSlot)))
	}
	if ids == nil {
		return nil
	}
	var id string
	var o outcome
	return v.Pool.Read(ctx, pg.Statement{SQL: outcomesSQL, Args: []any{ids, tasks, slots, hashes, examinedJobs / len(ids)},
		Rows: pg.Each(func() { into[id] = o }, &id, &o.ID, &o.Status, &o.Fired, &o.Retries)})
}
