package insert

// A shared statement inserts all its jobs or none. It inserts none in two cases.
//
// It has waited for the table, for example during a migration. Some of its calls may have ended since, and their
// callers would repeat them. The statement must not be cancelled instead: a cancelled commit that waits for a
// synchronous standby reports success. The statement cannot see a wait inside a pooler, or one at a unique index of the
// application.
//
// The application has an insert trigger or a foreign key on the jobs. Such a trigger can skip a row, although the ids
// belong to the jobs only by their order. It can also wait for a lock that concerns only one job. Above READ COMMITTED,
// a statement that has briefly waited for "create trigger" does not see that trigger.

import (
	"context"
	"database/sql/driver"
	"errors"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
)

var (
	errWaited  = errors.New("the shared statement has waited for the table")
	errTrigger = errors.New("the table of jobs has an insert trigger")
)

// maxTableWait is the time after which a shared statement inserts nothing. A busy server often needs 50 ms.
const maxTableWait = 250 * time.Millisecond

// The queue has no insert trigger of its own on the jobs. In tgtype, the bit 4 means insert.
const hasTriggerSQL = `exists (
  select from pg_catalog.pg_trigger t
  where t.tgrelid operator(pg_catalog.=) 'rebase.jobs'::pg_catalog.regclass::pg_catalog.oid
  and (t.tgtype operator(pg_catalog.&) 4::pg_catalog.int2) operator(pg_catalog.<>) 0)`

// whereShareable returns the condition of a shared statement, whose parameter with this number is a timeLeft. The
// transaction has begun before the wait for the table. The subquery makes the server read the clock once for all rows.
func whereShareable(parameter int) string {
	return `
where (select pg_catalog.clock_timestamp() operator(pg_catalog.-) pg_catalog.now()
  operator(pg_catalog.<) $` + strconv.Itoa(parameter) + `::pg_catalog.text::pg_catalog.interval)
and not ` + hasTriggerSQL
}

var shared = keylessBatch{plainManySQL(whereShareable(len(jobColumns) + 2)), defaultManySQL(whereShareable(3))}

// A timeLeft is the time that a statement may still wait for the table. pgx encodes it after it has prepared the
// statement, which also waits for the table. The preparation counts only if a call has ended, because a distant server
// makes every preparation slow.
type timeLeft struct {
	end       time.Time
	callEnded *atomic.Bool
}

func (t timeLeft) Value() (driver.Value, error) {
	if t.callEnded.Load() {
		return pg.Interval(time.Until(t.end)), nil
	}
	return pg.Interval(maxTableWait), nil
}

// insert inserts the jobs of a share. After errTrigger, no further call shares.
func (s *Sharer) insert(ctx context.Context, to sender, jobs []*Job, callEnded *atomic.Bool) error {
	if len(jobs) <= 1 {
		return to.insert(ctx, jobs)
	}
	st := shared.statement(jobs, to.notify)
	st.Args = append(st.Args, timeLeft{time.Now().Add(maxTableWait), callEnded})
	if err := pg.Run(ctx, to.db, st); err != nil || jobs[0].ID != 0 {
		return err
	}
	var hasTrigger bool
	_ = to.db.QueryRow(ctx, `select `+hasTriggerSQL).Scan(&hasTrigger) // after an error, the next share asks again
	if !hasTrigger {
		return errWaited
	}
	s.hasTrigger.Store(true)
	return errTrigger
}
