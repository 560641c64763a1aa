package schedules

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/upkeep"
)

// Every worker makes the jobs of due schedules, and there is no leader. A worker reads the due schedules, computes
// their slots in Go, and writes by compare and set. If another worker was faster, next_run_at has moved and nothing
// happens, so a process that freezes in between delays no other. The statement that makes the job also inserts the slot
// into rebase.schedule_slots, whose primary key guarantees that each slot fires once.

const (
	// Period is the time between two queries for due schedules, if none is due before and notifications arrive.
	Period = 5 * firePeriod

	firePeriod = time.Minute     // the same if they do not arrive
	fireRetry  = 2 * time.Second // after a failure, or if due schedules were locked
	fireBatch  = 100             // schedules in a round
	// fireGap is the shortest time between two queries that notifications cause. Every user who can connect can
	// send any number of notifications.
	fireGap = 100 * time.Millisecond
	// fireGrace is the delay after which a single slot counts as missed.
	fireGrace = time.Minute
	// stallGrace is the same for several slots that came while the worker was running. It covers a slow round of
	// another duty, or a failure and its retry. After a longer outage, CatchUp protects the service from a burst of
	// jobs.
	stallGrace = 10 * time.Second
	slotsKept  = `interval '7 days'`
)

// mineSQL selects the schedules that a worker fires: those that its code declares ($1), and those that were set at run
// time. PostgreSQL hashes the subquery. With "= any($1)", a generic plan would compare each row with each id.
const mineSQL = `(not s.declared or s.id in (select unnest($1::text[])))`

// dueSQL leaves out the schedules $3. It relies on schedules_next.
const dueSQL = `
select ` + Columns + `
from rebase.schedules s
where not s.paused and s.error is null
and s.next_run_at <= now()
and ` + mineSQL + `
and s.id not in (select unnest($3::text[]))
order by s.next_run_at
limit $2`

// anySlotDueSQL reports whether dueSQL would return a row.
const anySlotDueSQL = `
select exists (
  select from rebase.schedules s
  where not s.paused and s.error is null
  and s.next_run_at <= now()
  and ` + mineSQL + `)`

// nextFireSQL returns the time until the next schedule is due.
const nextFireSQL = `
select (extract(epoch from s.next_run_at - now()) * 1000000)::bigint, now()
from rebase.schedules s
where not s.paused and s.error is null
and s.next_run_at > now()
and ` + mineSQL + `
order by s.next_run_at
limit 1`

// canRun excludes an expired job j that only waits for its cancellation. It must not prevent a new job.
const canRun = `(j.status = 'pending' and j.expires_at <= now()) is not true`

// fireSQL moves the schedules $1 on, by compare and set, and makes the jobs of their slots ($7, $8). A slot that has
// fired before makes no job. With NoOverlap, a slot also makes no job while the last job has not ended, and counts as
// missed. The statement skips locked schedules, so that they delay no others. With NoOverlap, the job gets its id here,
// so that the schedule's row can contain it. The comparison with now() repeats dueSQL, in case the clock was set back
// since. "offset 0" keeps the planner from reading a whole table into a hash, instead of using its primary key.
//
// Without NoOverlap, last_job is reserved for RunOnStart. After the option was switched on, the statement therefore
// finds the job of the last slot by its key, which relies on jobs_key, and stores it in last_job.
var fireSQL = `
with u as (
  select *
  from rows from (unnest($1::text[]), unnest($2::bigint[]), unnest($3::timestamptz[]), unnest($4::timestamptz[]), unnest($5::bigint[]), unnest($6::timestamptz[]))
    as u (id, version, seen, next_slot, missed, last_slot)
), free as materialized (
  select s.id, u.next_slot, u.missed, u.last_slot,
    case when s.no_overlap then coalesce(
      (select j.id from rebase.jobs j where j.id = s.last_job and j.finished_at is null and ` + canRun + ` offset 0),
      (select j.id from rebase.jobs j
      where j.task = s.task and j.key_hash = ` + keyHashSQL(slotKeySQL("s.id", "s.last_slot")) + `
      and j.finished_at is null and j.key_hash is not null and ` + canRun + ` offset 0)
    ) end as unfinished
  from u
  join rebase.schedules s on s.id = u.id and s.version = u.version and s.next_run_at = u.seen
  where s.next_run_at <= now() and not s.paused
  for no key update of s skip locked
), moved as (
  update rebase.schedules s
  set next_slot = u.next_slot,
    next_run_at = u.next_slot + s.run_offset,
    ahead = greatest(u.next_slot + s.run_offset - now(), '0'),
    missed = s.missed + u.missed + (u.unfinished is not null)::int,
    last_slot = case when u.unfinished is not null then s.last_slot else greatest(s.last_slot, u.last_slot) end,
    last_job = case
      when u.unfinished is not null then u.unfinished
      when s.no_overlap and u.last_slot is not null
        and not exists (select from rebase.schedule_slots k where k.schedule_id = s.id and k.slot = u.last_slot offset 0)
      then nextval('rebase.jobs_id_seq'::regclass)
      else s.last_job
    end
  from free u
  where s.id = u.id
  returning s.id, s.task, s.lane, s.payload, s.meta, s.max_attempts, s.zone, s.run_offset, s.expires_in, u.unfinished is not null as overlaps,
    case when s.no_overlap then s.last_job end as job
), slot as (
  insert into rebase.schedule_slots (schedule_id, slot)
  select v.id, v.slot
  from rows from (unnest($7::text[]), unnest($8::timestamptz[])) as v (id, slot)
  join moved on moved.id = v.id
  where not moved.overlaps
  on conflict do nothing
  returning schedule_id, slot
), made as (
  insert into rebase.jobs as j (id, task, lane, payload, meta, max_attempts, slot, slot_zone, idempotency_key, key_hash, expires_at)
  select coalesce(m.job, nextval('rebase.jobs_id_seq'::regclass)), m.task, m.lane, m.payload, m.meta, m.max_attempts, k.slot, m.zone, k.key, ` + keyHashSQL("k.key") + `,
    k.slot + m.run_offset + nullif(m.expires_in, '0')
  from (
    select slot.schedule_id, slot.slot, ` + slotKeySQL("slot.schedule_id", "slot.slot") + ` as key
    from slot
  ) k
  join moved m on m.id = k.schedule_id
  order by m.task, k.key
  on conflict (task, key_hash) where finished_at is null and key_hash is not null do nothing
  returning j.task, rebase.watch_expiry(j.id, j.expires_at)
), asked as materialized (
  select rebase.wake(t.task, $9::int) as answer
  from (select made.task from made group by made.task) t
)
select (select count(*) from moved), (select count(*) from made), (select count(asked.answer) from asked)`

// slotKeySQL returns the idempotency key of the job of a slot.
func slotKeySQL(id, slot string) string {
	return id + ` || '@' || to_char(` + slot + ` at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS"Z"')`
}

// keyHashSQL is insert.KeyHash in SQL.
func keyHashSQL(key string) string {
	return `substring(sha256(convert_to(` + key + `, 'UTF8')) from 1 for 16)`
}

// pruneSlotsSQL relies on schedule_slots_fired.
const pruneSlotsSQL = `
delete from rebase.schedule_slots
where ctid = any(array(select s.ctid from rebase.schedule_slots s where s.fired_at < now() - ` + slotsKept + ` limit 1000 for update skip locked))`

// Config contains what a Firer needs from its worker.
type Config struct {
	upkeep.Env
	IDs       []string // the ids of the schedules that the code declares
	Declared  map[string]*Planned
	Listening func() bool // notifications arrive
	Made      func()      // jobs were made
}

// A Firer fires schedules. It is a duty of the recorder, and a hook of the heartbeat.
type Firer struct {
	*loop.Timer
	Config
	Alone           bool      // nothing else waits for the connection
	most            pg.Bound  // the maximum number of schedules in a round, after the database rejected one
	rejectionLogged time.Time // when the rejection of a schedule was last logged
	firstQuery      time.Time // the first query for due schedules, by the database's clock
	unstarted       []string  // the schedules with RunOnStart that this worker has yet to fire
	budget          pg.Budget // of the queries for due schedules
	sweep           sweep
	declaring

	mu      sync.Mutex
	firedAt time.Time // when the schedules were last queried
	setAt   time.Time // see Expect
}

// NewFirer returns a firer that is due immediately.
func NewFirer(c Config) *Firer {
	onStart := slices.DeleteFunc(slices.Clone(c.IDs), func(id string) bool { return !c.Declared[id].RunOnStart })
	return &Firer{Config: c, Timer: loop.NewTimer(c.Dispatcher.Record, time.Time{}), unstarted: onStart}
}

// findings are the result of a query for due schedules.
type findings struct {
	due      []*Row
	next     time.Duration // the time until the next schedule is due; negative if there is none
	more     bool          // further schedules or slots are due
	accepted bool          // the database has accepted a round that fires some of these
	now      time.Time     // the database's clock
}

// expect records that a schedule is due at a time of the database's clock. The zero time means never.
func (found *findings) expect(at time.Time) {
	if at.IsZero() {
		return
	}
	if d := max(at.Sub(found.now), 0); found.next < 0 || d < found.next {
		found.next = d
	}
}

// Do fires the due schedules and plans its next run. The pause starts at its end, or a slow run would be due again
// immediately.
func (f *Firer) Do(ctx context.Context, now time.Time) error {
	began := time.Now()
	planned := now.Add(fireRetry)
	f.mu.Lock()
	f.firedAt = now
	f.mu.Unlock()
	f.Set(planned)
	wait, err := f.run(ctx, now)
	f.Replace(planned, now.Add(time.Since(began)+wait)) // unless a notification has requested a run in the meantime
	return err
}

// FireAll fires all due schedules for RunOnce. It returns a rejection only after it has fired the other schedules.
func (f *Firer) FireAll(ctx context.Context) (err error) {
	f.Alone = true
	defer func() { f.Alone = false }()
	for {
		err = cmp.Or(err, f.Do(ctx, time.Now()))
		if !f.Due(time.Now()) {
			return err
		}
	}
}

// run returns the time until the next run.
func (f *Firer) run(ctx context.Context, now time.Time) (wait time.Duration, err error) {
	began := time.Now()
	maintained, err := f.maintain(ctx, now)
	if err = f.unlessRejected(err, now); err != nil {
		return fireRetry, err
	}
	if time.Since(began) > f.limit() {
		return 0, nil // a renewal may be due
	}
	found, err := f.query(ctx)
	if err != nil {
		return fireRetry, err
	}
	queried := time.Now()
	found.due = f.sweep.withoutStuck(found.due, now)
	all, err := f.fire(ctx, found)
	if err != nil && !pg.IsRejected(err) {
		return fireRetry, err
	}
	rejection := f.unlessRejected(err, now)
	if err = f.unlessRejected(f.start(ctx), now); err != nil {
		return fireRetry, err
	}
	wait = firePeriod
	if f.Listening() {
		wait = Period
	}
	if since := f.sinceSet(); since < firePeriod {
		wait = min(wait, max(since, fireGap))
	}
	if found.next >= 0 {
		wait = min(wait, max(found.next-time.Since(queried), 0)+time.Millisecond)
	}
	if !maintained || len(f.unstarted) > 0 {
		wait = min(wait, fireRetry)
	}
	return min(wait, f.afterPage(found, all, now)), rejection
}

// afterPage returns the longest time until the next page. all reports whether each schedule of this one has moved on.
func (f *Firer) afterPage(found *findings, all bool, now time.Time) time.Duration {
	switch {
	case !found.more:
		if leftOut := f.sweep.end(); leftOut || !all {
			return fireRetry
		}
		return Period
	case found.accepted:
		f.sweep.expire(now)
	case !all && !f.Once:
		return fireRetry // the database has rejected each round, and may do so for all pages
	}
	return 0
}

// limit is the time after which a run of many rounds leaves the rest to the next one. When RunOnce fires schedules at
// its start, nothing else waits.
func (f *Firer) limit() time.Duration {
	if f.Alone {
		return time.Hour
	}
	return f.Lease.Round() / 3
}

// unlessRejected returns all errors except rejections. A rejection is due to a single row: it is logged once a minute
// and tried again, and must not delay the recorder's other work.
func (f *Firer) unlessRejected(err error, now time.Time) error {
	if err == nil || f.Once || !pg.IsRejected(err) {
		return err
	}
	if now.Sub(f.rejectionLogged) >= firePeriod {
		f.rejectionLogged = now
		f.Log.Error("rebase: the database refuses a schedule; trying again", "error", err, "worker", f.Worker)
	}
	return nil
}

// queryRows returns the maximum number of due schedules that one query reads. Each query sends all declared ids, so the
// number grows with them, and the cost of a firing does not.
func (f *Firer) queryRows() int { return max(fireBatch, len(f.IDs)/10) }

func (f *Firer) query(ctx context.Context) (*findings, error) {
	found := &findings{next: -1}
	us := int64(-1)
	f.budget.Begin()
	limit := f.budget.Rows(f.queryRows())
	err := f.Session.Round(ctx, f.Lease.Round(),
		pg.Statement{SQL: nowSQL, Rows: pg.Scan(&found.now)},
		pg.Statement{SQL: dueSQL, Args: []any{f.IDs, limit, f.sweep.stuck}, Rows: CollectPage(&found.due, &f.budget)},
		pg.Statement{SQL: nextFireSQL, Args: []any{f.IDs}, Rows: pg.Each(func() { found.next = pg.Microseconds(&us) }, &us, &found.now)},
		pg.Statement{SQL: pruneSlotsSQL})
	found.more = len(found.due) == limit || f.budget.Cut()
	if f.firstQuery.IsZero() {
		f.firstQuery = found.now
	}
	return found, err
}

// fire makes the jobs of the due schedules, and reports whether it could move all schedules on. It sets found.more
// if some of them are due again. After a rejection, fewer schedules are fired in a round, down to one. Quick rounds
// raise that number again. If there is no time for all of them, the next run continues.
func (f *Firer) fire(ctx context.Context, found *findings) (all bool, err error) {
	good, all, err := f.plan(ctx, found)
	if err != nil {
		return false, err
	}
	if f.most > 0 { // there may be no time for all
		rand.Shuffle(len(good), func(i, j int) { good[i], good[j] = good[j], good[i] })
	}
	var rejection error
	for began := time.Now(); len(good) > 0; {
		n := f.most.Of(min(len(good), fireBatch))
		round := &firing{room: fireSlots, bytes: fireBytes}
		if f.most > 0 {
			// The round may have been rejected because it was too slow.
			round.room /= 10
			round.bytes /= 10
		}
		for _, s := range good[:n] {
			round.add(s, s.planned, f.firstQuery, found.now.UTC())
		}
		sent := time.Now()
		moved, err := f.write(ctx, round)
		switch {
		case err == nil:
			f.most.Grow(n, time.Since(sent), f.limit(), fireBatch)
			f.sweep.try(good[:n]...)
			found.accepted = true
			good = good[n:]
			all = all && moved
			found.more = found.more || round.more
		case !pg.IsRejected(err):
			return false, err
		case n > 1 || f.most == 0:
			f.most.Shrink(n)
		default:
			rejection = cmp.Or(rejection, fmt.Errorf("schedule %q: %w", good[0].ID, err))
			f.sweep.try(good[0])
			good = good[1:]
			all = false
		}
		if len(good) > 0 && time.Since(began) > f.limit() {
			found.more = true
			return all && f.most == 0, rejection
		}
	}
	if rejection == nil {
		f.most = 0
	}
	return all, rejection
}

// plan returns the due schedules that can be fired, and includes their next slots in found.next. It marks the others,
// and reports whether it could mark all of them.
func (f *Firer) plan(ctx context.Context, found *findings) (good []*Row, all bool, err error) {
	var broken []pg.Statement
	for _, s := range found.due {
		s.planned, err = s.Plan()
		if err == nil {
			good = append(good, s)
			// The next slot counts whichever worker fires this one, because that worker may stop. RunOnce does not plan
			// it: with jobs that take longer than the interval, it would never return.
			if !f.Once {
				_, at := s.planned.Next(found.now.UTC().Add(-s.offset))
				found.expect(at)
			}
			continue
		}
		f.Log.Error("rebase: a schedule can't be fired", "schedule", s.ID, "error", err, "worker", f.Worker)
		f.sweep.try(s)
		broken = append(broken, pg.Statement{SQL: breakSQL, Args: []any{s.ID, payload.ErrorText(err), s.Version}})
	}
	if len(broken) == 0 {
		return good, true, nil
	}
	if err = f.Session.Round(ctx, f.Lease.Round(), broken...); pg.IsLost(err) {
		return nil, false, err
	}
	return good, err == nil, nil // a locked row is marked at the next run
}

// write sends a round, and reports whether all its schedules have moved on.
func (f *Firer) write(ctx context.Context, round *firing) (all bool, err error) {
	var moved, made, asked int
	args := []any{round.ids, round.versions, round.seen, round.nexts, round.missed, round.lasts, round.slotIDs, round.slots, f.Notify}
	err = f.Session.Round(ctx, f.Lease.Round(), pg.Statement{SQL: fireSQL, Args: args, Rows: pg.Scan(&moved, &made, &asked)})
	if err != nil {
		return false, fmt.Errorf("fire schedules: %w", err)
	}
	if made > 0 {
		f.Made()
	}
	return moved == len(round.ids), nil
}

// Statements returns a query that is sent with each heartbeat. It notices within half a minute that a schedule was
// changed with SQL, or that the server's clock was set forward.
func (f *Firer) Statements() (statements []pg.Statement, held bool) {
	due := false
	return []pg.Statement{{SQL: anySlotDueSQL, Args: []any{f.IDs}, Rows: pg.Each(func() {
		if due {
			f.Changed()
		}
	}, &due)}}, false
}

// Sent does nothing, because the query has changed nothing.
func (f *Firer) Sent(bool) {}

// Notified is Changed for notifications.
func (f *Firer) Notified() {
	f.mu.Lock()
	at := f.firedAt.Add(fireGap)
	f.mu.Unlock()
	f.By(at)
}

// Expect reports that an open transaction of this process has set a schedule. Unless its commit will cause a
// notification, the firer queries for a minute, at intervals that double.
func (f *Firer) Expect() {
	if f.Listening() && f.Dispatcher.Notifies {
		return
	}
	f.mu.Lock()
	f.setAt = time.Now()
	f.mu.Unlock()
	f.Notified()
}

func (f *Firer) sinceSet() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	return time.Since(f.setAt)
}

// Changed makes the firer query for due schedules immediately.
func (f *Firer) Changed() { f.Now() }
