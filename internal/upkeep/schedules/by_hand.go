package schedules

// An operator can fire a slot that was missed. Its job is the one that a worker would have made, and the slot counts as
// fired, so that neither a worker nor a second command repeats it.

import (
	"fmt"
	"time"

	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/pg"
)

// CheckSlot returns an *Error unless t is a slot of the schedule that has come by now.
func (p *Planned) CheckSlot(t, now time.Time) error {
	local := func(t time.Time) string { return t.In(p.loc).Format(time.RFC3339Nano) }
	reason := ""
	switch {
	case t.Unix() <= 0:
		reason = fmt.Sprintf("%s is not after 1970", t.UTC().Format(time.RFC3339))
	case t.After(now):
		reason = fmt.Sprintf("%s is in the future; the latest slot is %s", local(t), local(p.expr.Prev(now, p.loc)))
	case !p.expr.Prev(t, p.loc).Equal(t):
		reason = fmt.Sprintf("%s is not a slot; the nearest ones are %s and %s", local(t), local(p.expr.Prev(t, p.loc)), local(p.expr.Next(t, p.loc)))
	default:
		return nil
	}
	return &Error{ID: payload.Storable(p.ID, 100), Field: "slot", Reason: reason}
}

// ExpiryFromNow is the expires_at of a job that the schedule s makes by hand, or at a start. That of a missed slot would
// have passed.
const ExpiryFromNow = `statement_timestamp() + nullif(s.expires_in, '0')`

// fireSlotSQL returns no row if the schedule does not exist, and otherwise the number of jobs that it has made. Like
// fireSQL, it locks the schedule before it inserts the slot. last_slot remembers one slot for longer than
// schedule_slots. The new version stops a firing whose snapshot does not contain this job. It relies on the primary keys
// and on jobs_key.
var fireSlotSQL = `
with s as materialized (
  select p.* from rebase.schedules p where p.id = $1 for no key update
), slot as (
  insert into rebase.schedule_slots (schedule_id, slot)
  select s.id, $2::timestamptz from s where s.last_slot is distinct from $2::timestamptz
  on conflict do nothing
  returning true
), moved as (
  update rebase.schedules p
  set last_slot = greatest(p.last_slot, $2::timestamptz), version = p.version + 1
  where p.id = $1 and exists (select from slot)
), made as (
  insert into rebase.jobs (task, lane, payload, meta, max_attempts, slot, slot_zone, idempotency_key, key_hash, expires_at)
  select s.task, s.lane, s.payload, s.meta, s.max_attempts, $2::timestamptz, s.zone, k.key, ` + keyHashSQL("k.key") + `,
    ` + ExpiryFromNow + `
  from s
  cross join slot
  cross join lateral (select ` + slotKeySQL("s.id", "$2::timestamptz") + `) k (key)
  on conflict (task, key_hash) where finished_at is null and key_hash is not null do nothing
  returning task, rebase.watch_expiry(id, expires_at)
), asked as materialized (
  select rebase.wake(made.task, $3::int) as answer from made
)
select (select count(*) from made), (select count(asked.answer) from asked) from s`

// FireSlot returns the statement that fires a slot unless it has fired before. It calls found if the schedule exists.
func (p *Planned) FireSlot(slot time.Time, notify int32, found func(fired bool)) pg.Statement {
	var made, asked int
	return pg.Statement{SQL: fireSlotSQL, Args: []any{p.ID, slot.UTC(), notify}, Rows: pg.Each(func() { found(made > 0) }, &made, &asked)}
}
