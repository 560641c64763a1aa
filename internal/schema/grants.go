package schema

// The privileges without which a worker does not start. They are those of "A worker" in docs/operations/database.md, and
// a test revokes each of them.

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// workerGrants returns the tables of a worker, and the privileges that it needs on each.
func workerGrants() (tables, privileges []string) {
	for _, g := range []struct{ privileges, tables string }{
		{"select", "migrations paused nudges dependencies expiry_reminders"},
		{"select insert update delete", "jobs claims workers counters schedules schedule_slots subscriptions replacements keys " +
			"limits buckets lane_buckets details conditions steps activity retention_policy"},
	} {
		for table := range strings.FieldsSeq(g.tables) {
			tables = append(tables, table)
			privileges = append(privileges, g.privileges)
		}
	}
	return tables, privileges
}

// workerFunctions returns the functions that a worker must be able to call. Those that a migration has dropped are among
// them, so a check must ignore a function that does not exist.
var workerFunctions = sync.OnceValue(func() []string {
	public, _ := functionGrants()
	return slices.Sorted(slices.Values(append(public, "signal")))
})

var (
	publicGrant  = regexp.MustCompile(`(?m)^(grant|revoke) \w+ on function ([^;]*)\s(?:to|from) public;`)
	functionName = regexp.MustCompile(`rebase\.(\w+)`)
)

// grants returns the functions that the migration grants to every role (true), or revokes (false).
func (m migration) grants() map[string]bool {
	granted := map[string]bool{}
	for _, statement := range publicGrant.FindAllStringSubmatch(m.sql, -1) {
		for _, name := range functionName.FindAllStringSubmatch(statement[2], -1) {
			granted[name[1]] = statement[1] == "grant"
		}
	}
	return granted
}

// functionGrants returns the functions that the migrations grant to every role, and those that they revoke.
func functionGrants() (public, private []string) {
	granted := map[string]bool{}
	for _, m := range allMigrations() {
		maps.Copy(granted, m.grants())
	}
	for name, toPublic := range granted {
		if toPublic {
			public = append(public, name)
		} else {
			private = append(private, name)
		}
	}
	return public, private
}
