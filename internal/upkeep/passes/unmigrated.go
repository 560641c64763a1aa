package passes

import (
	"context"
	"time"

	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// Schemas 9 and 10 have details, but no trigger and no nudges. There, a worker checks all waiting parents: after it has
// ended a job with details, and as often as it sends heartbeats. The check reads the status of the children from
// rebase.jobs.

// endedSQL does the work of rebase.copy_status for those of the jobs $1 that have ended.
const endedSQL = `
update rebase.details d
set ended = true, saved = (select d.saved from rebase.jobs j where j.id = d.id and j.status <> 'succeeded')
where d.id = any($1::bigint[]) and (select j.finished_at is not null from rebase.jobs j where j.id = d.id)`

// awaitsSQL is true if the job with the details d has an unfinished child. It relies on details_parent.
const awaitsSQL = `(
  select c.id from rebase.details c
  where c.parent = d.id and (select x.finished_at is null from rebase.jobs x where x.id = c.id)
  limit 1) is not null`

const parkedSQL = `j.status = 'pending' and j.run_at = ` + schema.Parked

// readySQL returns the parked parents without unfinished children. It relies on details_waits.
const readySQL = `
select d.id
from rebase.details d
where d.waits and (select ` + parkedSQL + ` from rebase.jobs j where j.id = d.id) and not ` + awaitsSQL

// releaseSQL makes the parents in the array ids due. $1 is the NotifyMode.
func releaseSQL(ids string) string {
	return `
with due as (
  update rebase.jobs t
  set run_at = statement_timestamp()
  where t.id = any(array(
    select d.id
    from unnest(` + ids + `) d (id)
    where (select ` + parkedSQL + ` from rebase.jobs j where j.id = d.id for no key update skip locked) and not ` + awaitsSQL + `))
  returning t.id, t.task
), free as (
  update rebase.details d set waits = false where d.id = any(array(select due.id from due))
)
select rebase.wake(t.task, $1::int) from (select distinct due.task from due) t`
}

// releaseAll makes all ready parents due. It leaves no work for another slice.
func (r *Releaser) releaseAll(ctx context.Context, now time.Time) (more bool, err error) {
	r.By(now.Add(r.Lease.Period()))
	if !r.Features().Details {
		return false, nil
	}
	var ready []int64
	err = r.Session.Round(ctx, r.Lease.Round(), pg.Statement{SQL: `select array(` + readySQL + `)`, Rows: pg.Scan(&ready)})
	r.mu.Lock()
	r.cooldown = loop.Cooldown(now)
	r.mu.Unlock()
	if err != nil || len(ready) == 0 {
		return false, err
	}
	defer r.Dispatcher.Wake("")
	return false, pg.InParts(ready, func(part []int64) error {
		return r.Session.Round(ctx, r.Lease.Round(), pg.Statement{SQL: releaseSQL(`$2::bigint[]`), Args: []any{r.Notify, part}})
	}, r.logRejection)
}

// Reopen returns the statements that do the work of rebase.reopen on schemas 9 and 10. They follow a statement that has
// made some jobs of the SQL array ids pending again. whole is false if the role lacks a privilege for one of them.
func Reopen(a schema.Access, ids string, args ...any) (all []pg.Statement, whole bool) {
	unmigrated := a.Has(schema.Details) && !a.Has(schema.Nudges)
	if !unmigrated {
		return nil, true
	}
	if !a.Can("select", schema.Details) {
		return nil, false
	}
	updates := a.Can("update", schema.Details)
	reopened := `d.id = any(` + ids + `) and (select j.status = 'pending' and j.updated_at = now() from rebase.jobs j where j.id = d.id)`
	if updates {
		all = append(all, pg.Statement{Args: args, SQL: `
update rebase.details d
set ended = false, result = null, progress = null, waits = ` + awaitsSQL + `
where ` + reopened})
	}
	return append(all, pg.Statement{Args: args, SQL: `
update rebase.jobs t
set run_at = ` + schema.Parked + `
where t.id = any(array(select d.id from rebase.details d where d.waits and ` + reopened + ` and ` + awaitsSQL + `))`}), updates
}
