package schedules

import (
	"context"
	"slices"

	"github.com/rebasejobs/rebase/internal/pg"
)

// A worker fires its schedules with RunOnStart once, after it has written them and fired their due slots. The job has the
// time of that firing as its slot, and no key, so it takes no real slot. Its id goes into last_job, where NoOverlap and
// the next worker that starts find it.

// startSQL relies on the primary keys. If another worker changes last_job at the same time, that worker has made the
// job, and the update finds no row. The new version stops a firing of a slot whose snapshot does not contain this job.
const startSQL = `
with free as materialized (
  select s.last_job
  from rebase.schedules s
  where s.id = $1
  and (select j.finished_at is null and ` + canRun + ` and (s.no_overlap or j.status = 'pending') from rebase.jobs j where j.id = s.last_job) is not true
), started as (
  update rebase.schedules s
  set last_job = nextval('rebase.jobs_id_seq'::regclass), version = s.version + 1
  from free
  where s.id = $1 and not s.paused and s.last_job is not distinct from free.last_job
  returning s.last_job, s.task, s.lane, s.payload, s.meta, s.max_attempts, statement_timestamp(), s.zone, ` + ExpiryFromNow + `
), made as (
  insert into rebase.jobs (id, task, lane, payload, meta, max_attempts, slot, slot_zone, expires_at)
  select * from started
  returning task, rebase.watch_expiry(id, expires_at)
)
select rebase.wake(made.task, $2::int) from made`

// start fires the schedules of f.unstarted. Those that are not written yet, locked or rejected remain there.
func (f *Firer) start(ctx context.Context) error {
	if len(f.unstarted) == 0 || f.writtenAt.IsZero() {
		return nil
	}
	var sent, left []string
	var statements []pg.Statement
	for _, id := range f.unstarted {
		if slices.Contains(f.left, id) {
			left = append(left, id)
			continue
		}
		sent = append(sent, id)
		statements = append(statements, pg.Statement{SQL: startSQL, Args: []any{id, f.Notify}})
	}
	rest, err := f.runApart(ctx, statements)
	if err != nil && !pg.IsRejected(err) {
		return err
	}
	for _, i := range rest {
		left = append(left, sent[i])
	}
	f.unstarted = left
	if len(rest) < len(sent) {
		f.Made()
	}
	if pg.IsLockTimeout(err) {
		return nil // another session is writing the schedule
	}
	return err
}
