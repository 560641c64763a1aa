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
// its locks. For version 0, Script returns the newest schema in one step.
func Script(s pg.Schema, after int) string {
	if after <= 0 {
		checks := checkHidingSQL()
		if !s.IsDefault() {
			checks = checkOwnSQL + checks
		}
		return s.SQL(checks + "\n" + installSQL())
	}
	var b strings.Builder
	for _, m := range allMigrations() {
		if m.version <= after {
			continue
		}
		b.WriteString("-- " + m.name + "\n")
		roleCheck, changes := m.split()
		b.WriteString(annotation.ReplaceAllString(roleCheck, ""))
		if locks := migrationLocks[m.version]; locks != nil {
			b.WriteString(stopVacuumSQL(locks) + lockSQL(locks, longestTry))
		}
		b.WriteString(shortTimeoutSQL + annotation.ReplaceAllString(changes, ""))
		b.WriteString(m.handOver() + "\n")
	}
	if b.Len() == 0 {
		return ""
	}
	return s.SQL(saveTimeoutSQL + b.String() + restoreTimeoutSQL)
}
