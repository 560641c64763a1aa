package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/pg"
)

// Sessions that hold up jobs. The server can keep the session of a lost machine for hours, with its locks. Workers skip
// a locked row and log nothing, so the verdict names the session. This changes the words of a finding, and not its
// level or its action.

// A rowLock is the lock of a session on the row of a job.
type rowLock struct {
	Job int64
	PID int
}

// rowLocksSQL reads the jobs $1 by the primary key. Like Explain, it finds a session by the transaction in xmax.
const rowLocksSQL = `
select j.id, l.pid
from unnest($1::bigint[]) i (id)
cross join lateral (select p.id, p.xmax as locker from rebase.jobs p where p.id = i.id limit 1) j
join pg_locks l on l.locktype = 'transactionid' and l.granted and l.transactionid = j.locker and l.pid is not null
order by j.id`

// locksAfterLease returns the locks on the jobs of those workers whose leases have ended.
func (st *state) locksAfterLease(workers []Worker) []rowLock {
	var ids []int64
	for _, w := range workers {
		if w.Until.Before(st.At) {
			ids = append(ids, w.IDs...)
		}
	}
	if len(ids) == 0 || !st.access.Sees("pg_locks") {
		return nil
	}
	return rows[rowLock](st, rowLocksSQL, ids)
}

// blameLock makes the finding of a silent worker lead to the session that has locked one of its jobs.
func (st *state) blameLock(f *Finding, w Worker, l rowLock) {
	overdue := format.Age(max(st.At.Sub(*w.Until), time.Second))
	f.Rest = fmt.Sprintf(". Its lease ended %s ago, but %s has locked the row of job %d, so workers skip that job.", overdue, st.process(l.PID, ""), l.Job)
	f.Next = "If the same process still holds the lock when you check again, end it." + rollsBack
	f.runbook = lostMachineRunbook
	f.Command = showSession(l.PID)
	if f.Action == Reclaim {
		f.Next += " A reclaim does not free a locked job. " + ReclaimCondition
	}
}

// sessionStateSQL returns an empty state if the role may not see it.
const sessionStateSQL = `select coalesce(a.state, '') from pg_stat_activity a where a.pid = $1`

// unnamedClient is the name that Stats reports for a session without an application name.
const unnamedClient = "client backend"

// process names a session by its pid, followed by its name and its state if they are known.
func (st *state) process(pid int, name string) string {
	var activity string
	if st.access.Sees("pg_stat_activity") {
		st.read(pg.Statement{SQL: sessionStateSQL, Args: []any{pid}, Rows: pg.Scan(&activity)})
	}
	text := fmt.Sprintf("PostgreSQL process %d", pid)
	known := slices.DeleteFunc([]string{name, activity}, func(s string) bool { return s == "" || s == unnamedClient })
	if len(known) > 0 {
		text += " (" + strings.Join(known, ", ") + ")"
	}
	return text
}
