package insert

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Each statement, except for the fast paths, reads its jobs from a relation u. One list of columns gives both the text
// of u and the arguments, for one job or for many, so the two cannot disagree. In pgx's modes exec and simple_protocol,
// the arrays for many jobs are sent as text, so they need the server's default array_nulls = on.
//
// Never extend jobColumns: rebase.replacements and the producers' grants on single columns depend on it. A new option
// gets a list of its own, like linkColumns, and Job.statement must choose a statement that stores it.

// A column is a value that each job sends.
type column struct {
	name, sqlType string
	one           func(*Job) any
	many          func([]*Job) any
	stored        string // the value for the column of this name in rebase.jobs; "" if it is not a target
}

func newColumn[T any](name, sqlType string, value func(*Job) T) column {
	return column{name, sqlType, func(j *Job) any { return value(j) }, func(jobs []*Job) any {
		values := make([]T, len(jobs))
		for i, j := range jobs {
			values[i] = value(j)
		}
		return values
	}, ""}
}

func (c column) storedAs(sql string) column {
	c.stored = sql
	return c
}

// columns are the parameters of a statement, from $1 on.
type columns []column

var (
	taskColumn    = newColumn("task", "text", func(j *Job) string { return j.Task })
	payloadColumn = newColumn("payload", "text", func(j *Job) string { return j.Payload }).storedAs(`u.payload::pg_catalog.jsonb`)
	hashColumn    = newColumn("hash", "text", func(j *Job) *string { return j.hash })

	jobColumns = columns{
		taskColumn,
		newColumn("lane", "text", func(j *Job) string { return j.Lane }).storedAs(`u.lane`),
		payloadColumn,
		newColumn("meta", "text", func(j *Job) *string { return j.Meta }).storedAs(`u.meta::pg_catalog.jsonb`),
		newColumn("run_at", "timestamptz", func(j *Job) *time.Time { return j.runAt }).storedAs(startOf(`u.run_at`)),
		newColumn("delay", "text", func(j *Job) string { return j.delay }),
		newColumn("max_attempts", "int4", func(j *Job) int32 { return j.MaxAttempts }).storedAs(`u.max_attempts`),
		newColumn("slot_zone", "text", func(j *Job) *string { return j.chosen }).storedAs(`u.slot_zone`),
	}
	keyedColumns = jobColumns.and(newColumn("key", "text", func(j *Job) *string { return j.key }), hashColumn)
)

// The targets of an insert, and their values in u. The task is not among them, because an event gets it from a
// subscription.
var (
	jobTargets, jobValues = jobColumns.inserted()

	keyedTargets = jobTargets + `, idempotency_key, key_hash`
	keyedValues  = jobValues + `, u.key, ` + keyHash
)

const keyHash = `pg_catalog.decode(u.hash, 'hex')`

// startOf returns the time at which a job is due. It is never in the past, because readers count a job's wait from it.
// The delay is not negative, and it is zero if the job has a RunAt.
func startOf(runAt string) string {
	return `greatest(` + runAt + `, ` + afterDelay + `)`
}

const afterDelay = `pg_catalog.timestamptz_pl_interval(pg_catalog.statement_timestamp(), u.delay::pg_catalog.interval)`

func (c columns) inserted() (targets, values string) {
	stored := slices.DeleteFunc(slices.Clone(c), func(col column) bool { return col.stored == "" })
	return stored.list("%[3]s"), stored.list("%[4]s")
}

func (c columns) and(more ...column) columns { return slices.Concat(c, more) }

// row returns the relation u for one job. Its arguments are those of values.
func (c columns) row() string {
	return "(select " + c.list("$%[1]d::pg_catalog.%[2]s as %[3]s") + ") u"
}

// rows returns the relation u for many jobs, which u.ord numbers from 1. Its arguments are those of arrays.
func (c columns) rows() string { return c.unnest("$%[1]d::pg_catalog.%[2]s[]") }

// fewRows is rows for a statement with pg.Replan. The planner cannot see the number of jobs, so its estimate stays low.
func (c columns) fewRows() string { return c.unnest("(select $%[1]d::pg_catalog.%[2]s[])") }

func (c columns) unnest(array string) string {
	return "rows from (" + c.list("pg_catalog.unnest("+array+")") + ") with ordinality u (" + c.list("%[3]s") + ", ord)"
}

// list formats the number, the type, the name and the stored value of each column.
func (c columns) list(format string) string {
	parts := make([]string, len(c))
	for i, col := range c {
		parts[i] = fmt.Sprintf(format, i+1, col.sqlType, col.name, col.stored)
	}
	return strings.Join(parts, ", ")
}

// notify returns the NotifyMode, which is the argument after the columns.
func (c columns) notify() string { return fmt.Sprintf("$%d::pg_catalog.int4", len(c)+1) }

// wake returns the call that notifies the workers of a task.
func (c columns) wake(task string) string { return "rebase.wake(" + task + ", " + c.notify() + ")" }

// wakeEach returns a subquery that notifies once for each task of a relation.
func (c columns) wakeEach(relation string) string {
	return `(select pg_catalog.count(` + c.wake("t.task") + `) from (select task from ` + relation + ` group by task) t)`
}

// allTasks is a relation with the task of each job of rows.
const allTasks = `pg_catalog.unnest($1::pg_catalog.text[]) one (task)`

func (c columns) values(j *Job, more ...any) []any {
	args := make([]any, 0, len(c)+len(more))
	for _, col := range c {
		args = append(args, col.one(j))
	}
	return append(args, more...)
}

func (c columns) arrays(jobs []*Job, more ...any) []any {
	args := make([]any, 0, len(c)+len(more))
	for _, col := range c {
		args = append(args, col.many(jobs))
	}
	return append(args, more...)
}
