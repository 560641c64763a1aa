package schedules

// Some schedules are valid by themselves, but cannot be accepted because of what the database contains. A worker checks
// its declarations before it starts, because it could not report the refusal later.

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// rivalSQL finds one of the schedules $1 that a live worker declares for another task than that in $2. Only one of two
// such declarations can fire. But if this worker ($3 are its tasks) or a live one handles both tasks, a deploy is
// renaming the task. declared_by names only the worker that last changed the row, and a worker with many schedules does
// not report them, so either fact counts. It relies on the primary key of rebase.schedules.
const rivalSQL = `
select s.id, d.task, s.task
from rows from (unnest($1::text[]), unnest($2::text[])) d (id, task)
join rebase.schedules s on s.id = d.id and s.declared and s.task <> d.task
where not array[s.task, d.task] <@ $3::text[]
and exists (
  select from rebase.workers w
  where (w.id = s.declared_by or s.id = any(w.schedules)) and ` + schema.Alive + `)
and not exists (select from rebase.workers w where w.tasks @> array[s.task, d.task] and ` + schema.Alive + `)
order by s.id
limit 1`

// Admit returns an *Error if the worker, which handles these tasks, must not declare one of its schedules.
func (f *Firer) Admit(ctx context.Context, tx pg.Tx, handled []string) error {
	if len(f.IDs) == 0 {
		return nil
	}
	var tasks []string
	for _, id := range f.IDs {
		if err := f.Declared[id].CheckZone(ctx, tx); err != nil {
			return err
		}
		tasks = append(tasks, f.Declared[id].Task)
	}
	var id, mine, theirs string
	err := tx.QueryRow(ctx, rivalSQL, f.IDs, tasks, handled).Scan(&id, &mine, &theirs)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return nil
	case err != nil:
		return err
	}
	return &Error{ID: id, Field: "task", Reason: fmt.Sprintf("%q, but a live worker declares this id for the task %q; "+
		"choose another id or, if you are renaming the task, register both names", mine, theirs)}
}

// sameSlotsSQL also runs in transactions of the caller, under any search_path. It relies on the primary key.
const sameSlotsSQL = `
select exists (
  select from rebase.schedules s
  where s.id operator(pg_catalog.=) $1::pg_catalog.text
  and s.cron operator(pg_catalog.=) $2::pg_catalog.text
  and s.zone operator(pg_catalog.=) $3::pg_catalog.text)`

// CheckZone returns an *Error for a zone with an interval above an hour, whose author expects local times. If the
// schedule is already stored with both, its users rely on the slots that it has. With a shorter interval, a zone is the
// way to get a local Job.Slot.
func (p *Planned) CheckZone(ctx context.Context, db pg.Querier) error {
	if p.Every <= time.Hour || p.Zone == "UTC" {
		return nil
	}
	var stored bool
	if err := db.QueryRow(ctx, sameSlotsSQL, p.ID, p.expression(), p.Zone).Scan(&stored); err != nil || stored {
		return err
	}
	return &Error{ID: p.ID, Field: "zone", Reason: fmt.Sprintf(
		"%q does not move the slots of an interval of %v, which count from midnight in UTC; use Cron for local times, or remove Zone", p.Zone, p.Every)}
}
