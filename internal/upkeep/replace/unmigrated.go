package replace

import (
	"strings"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/migrations"
)

// Schemas 7 to 12 have rebase.replacements, but not rebase.apply_replacements. There, a session sends the statements of
// that function's first version itself, with its own privileges. A test also does this on schemas 13 to 20, whose
// function always takes the lock. The statements come from a released migration, so they never change.

var (
	lockSQL    = statement("lock")
	foldSQL    = statement("fold")
	makeSQL    = statement("make")
	parkedSQL  = statement("parked")
	changeSQL  = statement("change")
	restartSQL = statement("restart")
	forgetSQL  = statement("forget")
)

// statement returns a marked statement of the migration.
func statement(name string) string {
	const file = "0013_replacements.sql"
	text, err := migrations.FS.ReadFile(file)
	_, rest, _ := strings.Cut(string(text), "-- begin "+name)
	sql, _, found := strings.Cut(rest, "-- end "+name)
	if err != nil || !found {
		panic("rebase: " + file + " has no statement " + name)
	}
	return sql
}

// unlockedSQL is lockSQL without the lock.
const unlockedSQL = `select set_config('rebase.replace', 'true', true)::boolean`

// unmigrated returns the statements that do the work of rebase.apply_replacements.
func (db DB) unmigrated(tasks []string, hashes [][]byte, free bool, out *outcome) []pg.Statement {
	lock := pg.Statement{SQL: lockSQL, Rows: pg.Scan(&out.locked)}
	if db.InTest {
		lock.SQL = unlockedSQL
	}
	keys := []any{tasks, hashes}
	keysAndMode := []any{tasks, hashes, db.Notify}
	fold := pg.Statement{SQL: foldSQL, Args: keys, Rows: pg.Scan(&out.behind)}
	if free {
		return []pg.Statement{lock, fold, {SQL: makeSQL, Args: keysAndMode, Rows: pg.Scan(&out.jobs, new(int64))}}
	}
	change := pg.Statement{SQL: changeSQL, Args: keysAndMode, Rows: pg.Scan(&out.jobs, new(int64), new(string))}
	if !db.Access.Can("select update", schema.Details) {
		return []pg.Statement{lock, fold, change}
	}
	return []pg.Statement{lock, fold, {SQL: parkedSQL, Args: keys}, change, {SQL: restartSQL}, {SQL: forgetSQL}}
}
