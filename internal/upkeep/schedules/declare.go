package schedules

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// Once a minute, a worker writes the schedules that its code declares, where the table differs. It also repairs
// schedules that could not be fired, and those whose next firing is too far away because the server's clock was set
// back. It neither writes nor locks schedules that have not changed.

// declaring is the state of this work.
type declaring struct {
	since     time.Time // when this worker started, by the database's clock
	writtenAt time.Time // when all schedules were last written
	apart     pg.Bound  // the maximum number of declarations in a round, after one was rejected
	left      []string  // schedules that the code declares and the database rejected
	retryAt   time.Time // the earliest time to try them again
}

// maintain does this work if it is due, and reports whether all of it is done. Schedules that were rejected or locked
// are tried again soon.
func (f *Firer) maintain(ctx context.Context, now time.Time) (done bool, err error) {
	all := now.Sub(f.writtenAt) >= firePeriod
	switch {
	case !all && len(f.left) == 0:
		return true, nil
	case now.Before(f.retryAt):
		return false, nil
	}
	began := time.Now()
	ids := f.left
	if all {
		ids = f.IDs
	}
	left, err := f.declare(ctx, ids)
	answered := err == nil || pg.IsRejected(err)
	if all && answered {
		err = cmp.Or(f.bringBack(ctx), err)
	}
	f.retryAt = now.Add(time.Since(began) + fireRetry)
	if err != nil && !pg.IsRejected(err) {
		return false, err
	}
	f.left = left
	if all {
		f.writtenAt = now
	}
	if pg.IsLockTimeout(err) {
		err = nil // another session is writing it
	}
	return len(left) == 0, err
}

// newerSQL returns the database's time, the time at which this worker started ($3, if that is known already), and those
// of its schedules that a live worker has declared that started later. The order of start and name is total, so two
// workers never overwrite each other repeatedly.
const newerSQL = `
select now(), me.since, coalesce((
  select array_agg(s.id)
  from rebase.schedules s
  join rebase.workers w on w.id = s.declared_by
  where s.id = any($1::text[]) and s.declared and w.id <> $2
  and (w.started_at, w.id) > (me.since, $2) and ` + schema.Alive + `), '{}')
from (select coalesce($3::timestamptz, (select w.started_at from rebase.workers w where w.id = $2), now()) as since) me`

// declare writes the schedules of the code where the table differs. It does not overwrite the declaration of a live
// worker that started later, which may be the next version of the code. It returns the ids that it could not write.
func (f *Firer) declare(ctx context.Context, ids []string) (left []string, err error) {
	if len(ids) == 0 {
		return nil, nil
	}
	var now time.Time
	var newer []string
	taken := map[string]bool{}
	args := []any{ids, f.Worker, pg.Time(f.since)}
	err = f.Session.Round(ctx, f.Lease.Round(), pg.Statement{SQL: newerSQL, Args: args, Rows: pg.Scan(&now, &f.since, &newer)})
	if err != nil {
		return ids, err
	}
	for _, id := range newer {
		taken[id] = true
	}
	var mine []string
	var statements []pg.Statement
	for _, id := range ids {
		if !taken[id] {
			mine = append(mine, id)
			statements = append(statements, f.Declared[id].Write(now.UTC(), f.Worker))
		}
	}
	rest, err := f.runApart(ctx, statements)
	for _, i := range rest {
		left = append(left, mine[i])
	}
	return left, err
}

// apartRows is the maximum number of statements in a round of runApart.
const apartRows = 200

// runApart runs statements that do not depend on each other, for a limited time. It returns the indices of the others:
// first those that there was no time for, and then those that the database rejected.
func (f *Firer) runApart(ctx context.Context, statements []pg.Statement) (left []int, err error) {
	for i := range statements {
		left = append(left, i)
	}
	// A rejection may take all the time, so the next run begins with smaller rounds.
	todo := pg.Parts[int](slices.Collect(slices.Chunk(left, f.apart.Of(apartRows))))
	var bad []int
	var rejection error
	for end := time.Now().Add(f.limit()); len(todo) > 0 && time.Now().Before(end); {
		list := make([]pg.Statement, len(todo[0]))
		for i, at := range todo[0] {
			list[i] = statements[at]
		}
		if rejection = f.Session.Round(ctx, f.Lease.Round(), list...); rejection == nil {
			todo.Done()
			continue
		} else if !pg.IsRejected(rejection) {
			return nil, rejection
		}
		f.apart.Shrink(len(todo[0]))
		if one, alone := todo.Rejected(); alone {
			bad = append(bad, one)
			if err == nil || pg.IsLockTimeout(err) {
				err = rejection
			}
		}
	}
	if rejection == nil && len(todo)+len(bad) == 0 {
		f.apart = 0
	}
	return append(slices.Concat(todo...), bad...), cmp.Or(err, rejection)
}

// unfiredSQL finds the schedules that could not be fired, and those whose next firing is much further away than when it
// was computed, because the server's clock was set back. It reads the whole table.
const unfiredSQL = `
select ` + Columns + `
from rebase.schedules s
where not s.paused
and (s.error is not null or s.next_run_at > now() + s.ahead + greatest(s.ahead, interval '10 minutes'))
and ` + mineSQL + `
order by s.error is not null
limit 1000`

const (
	nowSQL    = `select now()`
	breakSQL  = `update rebase.schedules set error = $2, version = version + 1, updated_at = now() where id = $1 and version = $3`
	anchorSQL = `
update rebase.schedules
set next_slot = $2, next_run_at = $3::timestamptz, ahead = coalesce($3::timestamptz - now(), '0'), version = version + 1
where id = $1 and version = $4`
	healSQL = `
update rebase.schedules
set error = null, next_slot = coalesce(next_slot, $2), next_run_at = coalesce(next_run_at, $3), version = version + 1, updated_at = now()
where id = $1 and version = $4`
)

// bringBack recomputes the next firing of schedules that a step of the clock has moved away, and repairs those that
// could not be fired and that this host can fire: it may know a time zone that another host does not.
func (f *Firer) bringBack(ctx context.Context) error {
	var now time.Time
	var statements []pg.Statement
	plan := func(rows pgx.Rows) error { // row by row, so that only one payload is in memory
		for rows.Next() {
			s, err := read(rows)
			if err != nil {
				return err
			}
			p, err := s.Plan()
			if err != nil {
				continue // it stays marked, or will be marked when it is due
			}
			sql := anchorSQL
			if s.Error != "" {
				sql = healSQL
			}
			slot, at := p.Next(now.UTC().Add(-p.offset))
			statements = append(statements, pg.Statement{SQL: sql, Args: []any{s.ID, pg.Time(slot), pg.Time(at), s.Version}})
		}
		return rows.Err()
	}
	err := f.Session.Round(ctx, f.Lease.Round(), pg.Statement{SQL: nowSQL, Rows: pg.Scan(&now)},
		pg.Statement{SQL: unfiredSQL, Args: []any{f.IDs}, Rows: plan})
	if err != nil {
		return err
	}
	if _, err := f.runApart(ctx, statements); err != nil && !pg.IsRejected(err) {
		// locked by another session: again in a minute
		return err
	}
	return nil
}
