package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/rebasejobs/rebase/internal/pg"
)

// Sessions that hold up jobs. The server can keep the session of a lost machine for hours, with its locks. Workers skip
// a locked row and log nothing, so the verdict names the session. This changes the words of a finding, and not its
// level or its action.

// blameLock makes the finding of a silent worker lead to the session that has locked one of its jobs. Workers take back
// all other jobs, so the first one shows the lock.
func (st *state) blameLock(f *Finding, w Worker) {
	x := st.explain(w.IDs[0])
	if len(x.Blockers) == 0 {
		return
	}
	f.Rest = "." + st.sentence(x)
	f.Next = "If the same process still holds the lock when you check again, end it." + rollsBack
	f.runbook = lostMachineRunbook
	f.Command = showSession(x.Blockers[0])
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
