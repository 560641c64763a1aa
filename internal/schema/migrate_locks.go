package schema

// The locks that migrations need on existing tables. They are taken before a migration's first statement and within one
// time limit, so a migration never waits for a table after it has blocked another one for long.
// TestEachMigrationDeclaresItsLocks keeps the list complete.

import (
	"cmp"
	"fmt"
	"strings"
	"time"
)

// A LockMode is a mode of LOCK TABLE.
type LockMode string

// The modes are named by the sessions that they block. Each also blocks those of the modes before it.
const (
	StopsVacuum  LockMode = "share update exclusive"
	StopsWriters LockMode = "share row exclusive"
	StopsReaders LockMode = "access exclusive"
)

// A Lock is a lock on a table of the schema rebase.
type Lock struct {
	Table string
	Mode  LockMode
	If    string // an SQL condition; if empty, the lock is always needed
}

func (l Lock) condition() string { return cmp.Or(l.If, "true") }

// migrationLocks lists the tables of each version in the order in which most transactions use them.
var migrationLocks = map[int][]Lock{
	5:  {{Table: "counters", Mode: StopsWriters}},
	9:  {{Table: "jobs", Mode: StopsReaders}},
	11: {{Table: "jobs", Mode: StopsWriters}},
	13: {{Table: "jobs", Mode: StopsWriters}},
	14: {
		{Table: "jobs", Mode: StopsVacuum},
		{Table: "jobs", Mode: StopsWriters, If: `to_regclass('rebase.jobs_due') is null`},
		{Table: "jobs", Mode: StopsReaders, If: `exists (select from pg_index where indexrelid = to_regclass('rebase.jobs_due') and not indisvalid)`},
		{Table: "limits", Mode: StopsWriters},
	},
	18: {{Table: "jobs", Mode: StopsWriters}},
	22: {{Table: "dependencies", Mode: StopsVacuum}, {Table: "claims", Mode: StopsReaders}, {Table: "nudges", Mode: StopsReaders}},
	23: {
		{Table: "keys", Mode: StopsReaders}, {Table: "jobs", Mode: StopsReaders},
		{Table: "conditions", Mode: StopsReaders}, {Table: "steps", Mode: StopsReaders},
	},
	24: {{Table: "keys", Mode: StopsReaders}, {Table: "jobs", Mode: StopsWriters}},
	26: append(
		handOverLocks("subscriptions", "replacements", "keys", "details", "conditions", "dependencies", "steps", "nudges", "limits",
			"buckets", "lane_buckets", "activity", "repairs", "node", "schedules", "schedule_slots"),
		Lock{Table: "limits", Mode: StopsWriters}),
	28: {{Table: "details", Mode: StopsReaders}, {Table: "steps", Mode: StopsReaders}},
	29: {{Table: "jobs", Mode: StopsWriters}},
	30: {{Table: "details", Mode: StopsReaders}, {Table: "steps", Mode: StopsReaders}},
	32: {
		{Table: "details", Mode: StopsReaders}, {Table: "steps", Mode: StopsReaders},
		{Table: "workers", Mode: StopsReaders}, {Table: "claims", Mode: StopsReaders},
	},
	33: {
		{Table: "schedules", Mode: StopsReaders}, {Table: "jobs", Mode: StopsReaders},
		{Table: "replacements", Mode: StopsReaders}, {Table: "claims", Mode: StopsReaders},
		{Table: "details", Mode: StopsReaders}, {Table: "steps", Mode: StopsReaders},
	},
}

const (
	// longTimeoutSQL is for locks that block no job. PostgreSQL cancels an autovacuum only for a session that has
	// waited for deadlock_timeout.
	longTimeoutSQL = `set_config('lock_timeout', (1000 + extract(epoch from current_setting('deadlock_timeout')::interval) * 1000)::int::text, true)`

	// shortTimeoutSQL is for the statements of a migration, which should not have to wait.
	shortTimeoutSQL = "set local lock_timeout = '100ms';\n"
)

// stopVacuumSQL waits for the vacuums of the tables, and blocks no job.
func stopVacuumSQL(locks []Lock) string {
	var b strings.Builder
	b.WriteString("do $$\nbegin\n  perform " + longTimeoutSQL + ";\n")
	for _, l := range locks {
		fmt.Fprintf(&b, "  if %s then\n    lock table rebase.%s in %s mode;\n  end if;\n", l.condition(), l.Table, StopsVacuum)
	}
	return b.String() + "end $$;\n"
}

// lockSQL takes all locks within the limit, or fails. A session that it blocks therefore continues before it checks for
// a deadlock.
func lockSQL(locks []Lock, limit time.Duration) string {
	var b strings.Builder
	fmt.Fprintf(&b, `do $$
declare
  deadline timestamptz := clock_timestamp() + least(interval '%d ms', current_setting('deadlock_timeout')::interval * 0.35);
begin
`, limit.Milliseconds())
	for _, l := range locks {
		fmt.Fprintf(&b, `  if %s then
    perform set_config('lock_timeout', greatest(1, extract(epoch from deadline - clock_timestamp()) * 1000)::int::text, true);
    lock table rebase.%s in %s mode;
  end if;
`, l.condition(), l.Table, l.Mode)
	}
	return b.String() + "end $$;\n"
}
