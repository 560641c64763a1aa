package schema

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/rebasejobs/rebase/internal/pg"
)

// Older schemas lack some tables and functions, and a role may lack privileges on them. This file has the list of these
// objects, and the one query that reads them from the catalog. Workers and operators' calls read an Access first, and
// choose their statements from it.

// A Table is a table that not every supported schema has, or that not every role can use.
type Table string

// The tables of an Access.
const (
	Claims        Table = "claims"
	Subscriptions Table = "subscriptions"
	Replacements  Table = "replacements"
	Keys          Table = "keys"
	Limits        Table = "limits"
	Buckets       Table = "buckets"
	Details       Table = "details"
	Nudges        Table = "nudges"
	LaneBuckets   Table = "lane_buckets"
	Conditions    Table = "conditions"
	Dependencies  Table = "dependencies"
	Steps         Table = "steps"
	Activity      Table = "activity"
	Output        Table = "output"

	AnyOutcome Table = "any_outcome" // a column of Conditions; only Has applies to it
)

const allPrivileges = "select insert update delete"

type tableEntry struct {
	name    Table
	worker  string // the privileges without which a worker turns the table's feature off
	columns string // the columns that callers of Rows read
}

// tables describes each Table.
var tables = []tableEntry{
	{name: Claims}, // Check requires the privileges of a worker
	{name: Subscriptions, worker: "select insert delete", columns: `task text, topic text`},
	{name: Replacements, worker: allPrivileges, columns: `task text, key_hash bytea`},
	{name: Keys, worker: allPrivileges},
	{name: Limits, worker: allPrivileges,
		columns: `task text, lane text, slots int, jobs int, per interval, burst int, paused boolean, held_until timestamptz, reason text`},
	{name: Buckets, worker: allPrivileges, columns: `task text, full_at timestamptz`},
	{name: Details, worker: allPrivileges, columns: `id bigint, parent bigint, ended boolean`},
	{name: Nudges, worker: "select"},
	{name: LaneBuckets, worker: allPrivileges, columns: `task text, lane text, full_at timestamptz`},
	{name: Conditions, worker: allPrivileges,
		columns: `id bigint, place bigint, due timestamptz, parked boolean, failed boolean, sequence text, after bigint[], awaits text`},
	{name: Dependencies, worker: "select"},
	{name: Steps, worker: allPrivileges, columns: `job bigint, n bigint, at timestamptz, sleeps boolean, kind text, name text, value jsonb`},
	{name: Activity, worker: allPrivileges},
	{name: Output}, // a worker writes it through a function
}

// A Function is a function that not every supported schema has, and that came without a table.
type Function string

// The functions of an Access.
const (
	ApplyReplacements Function = "apply_replacements" // and rebase.cancel_replacements
	ApplyKeys         Function = "apply_keys"
	Repair            Function = "repair"
	FirstNudge        Function = "first_nudge" // and the other objects of schema/floors.sql
	Journal           Function = "journal"     // and the other objects for tries and PerStep
	KeepSource        Function = "keep_source" // and the trigger that publishes cancellations
)

func functionNames() []Function {
	names := []Function{ApplyReplacements, ApplyKeys}
	for _, f := range declared {
		names = append(names, f.calls, f.function)
	}
	return slices.DeleteFunc(names, func(name Function) bool { return name == "" })
}

// An Access describes the objects that exist, and the privileges that the role has on them. In the zero value, none
// exists.
type Access struct {
	granted map[string]string // the role's privileges on each object that exists, separated by spaces
}

// accessSQL returns the name of each object that exists, and the privileges of the role on it. An index that is still
// being built does not exist. The statement may run in a caller's transaction, so it works under any search_path, and
// with database/sql.
var accessSQL = sync.OnceValue(func() string {
	return `
select t.name, pg_catalog.array_to_string(array(
  select p.name
  from (` + valuesSQL(strings.Fields(allPrivileges)) + `) p (name)
  where pg_catalog.has_table_privilege(o.id, p.name)), ' ')
from (` + valuesSQL(tableNames()) + `) t (name)
cross join lateral pg_catalog.to_regclass(pg_catalog.concat('rebase.', t.name)) o (id)
where o.id is not null
union all
select f.name, case when pg_catalog.has_function_privilege(o.id, 'execute') then 'execute' else '' end
from (` + valuesSQL(functionNames()) + `) f (name)
cross join lateral pg_catalog.to_regproc(pg_catalog.concat('rebase.', f.name)) o (id)
where o.id is not null
union all
select 'jobs', 'update'
where pg_catalog.has_any_column_privilege(pg_catalog.to_regclass('rebase.jobs'), 'update')
union all
select 'any_outcome', ''
from pg_catalog.pg_attribute c
where c.attrelid operator(pg_catalog.=) pg_catalog.to_regclass('rebase.conditions') and c.attname operator(pg_catalog.=) 'any_outcome'
union all
select 'jobs_due', ''
from pg_catalog.pg_index i
where i.indexrelid operator(pg_catalog.=) pg_catalog.to_regclass('rebase.jobs_due') and i.indisvalid
union all
select v.name, ''
from (` + valuesSQL(serverViews) + `) v (name)
where pg_catalog.has_table_privilege(pg_catalog.concat('pg_catalog.', v.name), 'select')`
})

// serverViews are the views that an administrator may hide. Only diagnoses and optimisations read them, and are left
// out then.
var serverViews = []string{"pg_locks", "pg_stat_activity", "pg_stat_progress_vacuum", "pg_replication_slots", "pg_prepared_xacts"}

// Sees reports whether the role can read these views of serverViews.
func (a Access) Sees(views ...string) bool {
	return !slices.ContainsFunc(views, func(view string) bool { return !a.exists(view) })
}

// DatabaseID is the oid of the current database. It comes from the path of a table, because pg_database may be hidden.
const DatabaseID = `split_part(pg_relation_filepath('pg_catalog.pg_class'), '/', -2)::oid`

// Elapsed is the time since the start of the statement, in nanoseconds. It must follow the columns that it measures.
const Elapsed = `(extract(epoch from clock_timestamp() - statement_timestamp()) * 1000000000)::bigint`

func tableNames() (names []Table) {
	for _, t := range tables {
		names = append(names, t.name)
	}
	return names
}

// valuesSQL returns a relation with a row for each name.
func valuesSQL[Name ~string](names []Name) string {
	var rows []string
	for _, name := range names {
		rows = append(rows, `('`+string(name)+`')`)
	}
	return `values ` + strings.Join(rows, ", ")
}

// Read returns the statement that fills a.
func (a *Access) Read() pg.Statement {
	a.granted = map[string]string{}
	var name, privileges string
	return pg.Statement{SQL: accessSQL(), Rows: pg.Each(func() { a.granted[name] = privileges }, &name, &privileges)}
}

// AccessOf returns the access of the pool's role.
func AccessOf(ctx context.Context, pool pg.Pool) (Access, error) {
	var a Access
	err := pool.Read(ctx, a.Read())
	return a, err
}

// AccessIn is AccessOf for a transaction or a connection.
func AccessIn(ctx context.Context, db pg.Querier) (Access, error) {
	var a Access
	read := a.Read()
	rows, err := db.Query(ctx, read.SQL)
	if err != nil {
		return a, err
	}
	err = read.Rows(rows)
	return a, err
}

func (a Access) exists(name string) bool {
	_, ok := a.granted[name]
	return ok
}

// Has reports whether the table exists.
func (a Access) Has(t Table) bool { return a.exists(string(t)) }

// Can reports whether the table exists and the role has all the privileges, for example "select" or "select update".
func (a Access) Can(privileges string, t Table) bool {
	return a.Has(t) && len(a.lacking(privileges, t)) == 0
}

// lacking returns those of the privileges that the role does not have on the table.
func (a Access) lacking(privileges string, t Table) []string {
	return slices.DeleteFunc(strings.Fields(privileges), func(p string) bool { return strings.Contains(a.granted[string(t)], p) })
}

// HasFunction reports whether the function exists.
func (a Access) HasFunction(f Function) bool { return a.exists(string(f)) }

// CanCall reports whether the function exists and the role may call it.
func (a Access) CanCall(f Function) bool { return a.granted[string(f)] == "execute" }

// CanChangeJobs reports whether the role may update a column of rebase.jobs.
func (a Access) CanChangeJobs() bool { return a.granted["jobs"] == "update" }

// Rows returns the table for a from clause, which must give it an alias. If the table is missing or the role cannot
// read it, Rows returns an empty relation, so that one statement serves all schemas.
func (a Access) Rows(t Table) string {
	if a.Can("select", t) {
		return "rebase." + string(t)
	}
	i := slices.IndexFunc(tables, func(e tableEntry) bool { return e.name == t })
	return `(select * from jsonb_to_recordset('[]') as missing (` + tables[i].columns + `))`
}

// Unreadable returns the tables that Rows leaves out although they exist.
func (a Access) Unreadable() (names []string) {
	for _, t := range tables {
		if t.columns != "" && a.Has(t.name) && !a.Can("select", t.name) {
			names = append(names, "rebase."+string(t.name))
		}
	}
	slices.Sort(names)
	return names
}

// KnownTables remembers the tables that were found, because no migration drops a table. The zero value is ready for
// use.
type KnownTables struct{ latest atomic.Pointer[Access] }

// Migrated is Access.Migrated. It queries db unless an earlier call has found the feature.
func (k *KnownTables) Migrated(ctx context.Context, db pg.Querier, f *Feature) (bool, error) {
	if a := k.latest.Load(); a != nil && a.Migrated(f) {
		return true, nil
	}
	a, err := AccessIn(ctx, db)
	if err != nil {
		return false, err
	}
	k.latest.Store(&a)
	return a.Migrated(f), nil
}
