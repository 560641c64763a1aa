package schema

// The migrations as one text, for another tool. The tool owns the transaction, and may run migrations of the
// application in it.

import (
	"regexp"
	"strings"

	"github.com/rebasejobs/rebase/internal/pg"
)

const (
	saveTimeoutSQL    = "do $$ begin perform set_config('rebase.lock_timeout', current_setting('lock_timeout'), true); end $$;\n\n"
	restoreTimeoutSQL = "do $$ begin perform set_config('lock_timeout', nullif(current_setting('rebase.lock_timeout'), ''), true); end $$;\n"
)

// annotation matches a line for goose, which accepts only one set of them in a file.
var annotation = regexp.MustCompile(`(?m)^-- \+goose .*\n`)

// Script returns the migrations above a version, for a tool that runs them in a transaction. Each makes one try to get
// its locks.
func Script(s pg.Schema, after int) string {
	var b strings.Builder
	for _, m := range allMigrations() {
		if m.version <= after {
			continue
		}
		b.WriteString("-- " + m.name + "\n")
		if m.version == 1 {
			if !s.IsDefault() {
				b.WriteString(checkOwnSQL)
			}
			b.WriteString(checkHidingSQL())
		}
		roleCheck, changes := m.split()
		b.WriteString(annotation.ReplaceAllString(roleCheck, ""))
		if locks := migrationLocks[m.version]; locks != nil {
			b.WriteString(stopVacuumSQL(locks) + lockSQL(locks, longestTry))
		}
		b.WriteString(shortTimeoutSQL + annotation.ReplaceAllString(changes, ""))
		if after > 0 { // otherwise one role creates all objects
			b.WriteString(m.handOver())
		}
		b.WriteString("\n")
	}
	if b.Len() == 0 {
		return ""
	}
	return s.SQL(saveTimeoutSQL + b.String() + restoreTimeoutSQL)
}
