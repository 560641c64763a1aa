package schema

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/rebasejobs/rebase/internal/pg"
)

// Each feature that older schemas lack is declared here. Errors, warnings and the Watch are derived from this list.
var (
	ForTopics = declare(Feature{since: 6, tables: []Table{Subscriptions}, needs: "topics need",
		Options: "Task.Failed"})
	ForReplacements = declare(Feature{since: 7, tables: []Table{Replacements, Keys}, needs: "Replace, Debounce and UniqueFor need",
		Options: "Replace, Debounce"})
	ForLimits = declare(Feature{since: 8, tables: []Table{Limits, Buckets}, needs: "limits need",
		Options: "SetLimits, RateLimited for other workers"})
	ForDetails = declare(Feature{since: 9, tables: []Table{Details}, needs: "children, results and checkpoints need",
		Options: "Children, SetProgress, SetResult, Save"})
	ForNudges     = declare(Feature{since: 11, tables: []Table{Nudges}})
	ForDueIndex   = declare(Feature{since: 14, object: "jobs_due"})
	ForLaneRates  = declare(Feature{since: 16, tables: []Table{Limits, Buckets, LaneBuckets}, needs: "a rate for a lane needs"})
	ForConditions = declare(Feature{since: 18, tables: []Table{Details, Conditions}, needs: "Sequence and After need",
		Options: "Job.Sequence, Job.After"})
	ForSteps = declare(Feature{since: 18, tables: []Table{Details, Steps, Conditions}, needs: "steps, waits and signals need",
		Options: "Step, Sleep, Await"})
	ForActivity   = declare(Feature{since: 20, tables: []Table{Activity}})
	ForFloors     = declare(Feature{since: 22, calls: FirstNudge})
	ForTries      = declare(Feature{since: 23, tables: []Table{Details, Steps, Conditions}, calls: Journal, needs: "Try and TryTx need"})
	ForSources    = declare(Feature{since: 23, function: KeepSource})
	ForRepairs    = declare(Feature{since: 23, tables: []Table{Nudges}, calls: Repair})
	ForAnyOutcome = declare(Feature{since: 23, object: string(AnyOutcome), needs: "AnyOutcome needs"})
	ForKeySignals = declare(Feature{since: 23, function: "signal_key", needs: "SendOrStartTx needs"})
	ForEdit       = declare(Feature{since: 23, function: "forget_steps", needs: "MarkSucceeded and Edit need"})
	ForRunAt      = declare(Feature{since: 24, function: "set_due", needs: "Edit.RunAt needs"})
	ForReclaim    = declare(Feature{since: 24, calls: "reclaim", needs: "Reclaim needs"})
	ForChildren   = declare(Feature{since: 28, tables: []Table{Details, Steps, Conditions}, calls: "await_first", needs: "Start, Call and Select need"})
	ForOutput     = declare(Feature{since: 29, tables: []Table{Output}, calls: "append_output", needs: "the output of jobs needs",
		Options: "Job.Output"})
	ForPaths = declare(Feature{since: 30, tables: []Table{Details, Steps, Conditions}, calls: "read_path", needs: "Patched needs"})

	ForVersions = declare(Feature{since: 31, tables: []Table{Details, Steps, Conditions}, calls: "store_version", needs: "TaskOptions.Version needs"})
)

// A Feature is a part of the library that needs more than the oldest supported schema.
type Feature struct {
	Options string // the options that each worker without the feature names in its warning

	since    int      // the version that has added the feature's newest object
	needs    string   // the subject and the verb of its error
	tables   []Table  // on which a worker needs privileges; the newest is last
	calls    Function // that a worker must be able to call
	function Function // that only has to exist
	object   string   // a column or an index that accessSQL reports
}

var declared []*Feature

func declare(f Feature) *Feature {
	declared = append(declared, &f)
	return &f
}

// Since returns the oldest version of the schema that has the feature.
func (f *Feature) Since() int { return f.since }

// newest returns the object that shows whether a schema has the feature.
func (f *Feature) newest() string {
	if name := cmp.Or(f.object, string(f.calls), string(f.function)); name != "" {
		return name
	}
	return string(f.tables[len(f.tables)-1])
}

// Err returns the error of a call that cannot use the feature.
func (f *Feature) Err(s pg.Schema) *Error {
	reason := fmt.Sprintf("%s version %d of the schema", f.needs, f.since)
	if !s.IsDefault() {
		reason += fmt.Sprintf(" %q", s.Name())
	}
	var tables []string
	for _, t := range f.tables {
		tables = append(tables, s.Name()+"."+string(t))
	}
	if tables != nil {
		reason += ", and privileges on " + strings.Join(tables, ", ")
	}
	return &Error{Supports: NewestVersion(), Reason: reason}
}

// Migrated reports whether the schema has the feature, whatever the role's privileges are.
func (a Access) Migrated(f *Feature) bool { return a.exists(f.newest()) }

// Reaches reports whether the schema has all features up to the version.
func (a Access) Reaches(version int) bool {
	return !slices.ContainsFunc(declared, func(f *Feature) bool { return f.since <= version && !a.Migrated(f) })
}

// Allows reports whether a worker with this access can use the feature.
func (a Access) Allows(f *Feature) bool {
	unusable := func(t tableEntry) bool { return slices.Contains(f.tables, t.name) && !a.Can(t.worker, t.name) }
	callable := f.calls == "" || a.CanCall(f.calls)
	return a.Migrated(f) && callable && !slices.ContainsFunc(tables, unusable)
}

// Lacking returns the features that a worker with this access cannot use.
func (a Access) Lacking() []*Feature { return slices.DeleteFunc(slices.Clone(declared), a.Allows) }

// qualifiedName matches a name in a message of the server. Quotation marks and spaces depend on its language.
var qualifiedName = regexp.MustCompile(`\w+(\.\w+)*`)

// FeatureOf returns the oldest feature with the table or the column that a statement of the queue has not found, or
// nil. It serves calls on the pool, which have no transaction to protect, and so save the query of the catalog.
func FeatureOf(s pg.Schema, err error) *Feature {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return nil
	}
	names := qualifiedName.FindAllString(pgErr.Message, -1)
	namesTable := func(t Table) bool { return slices.Contains(names, s.Name()+"."+string(t)) }
	namesColumn := func(column string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return name == column || strings.HasSuffix(name, "."+column) })
	}
	switch pg.StatementState(err) {
	case "42P01": // undefined_table
		for _, f := range declared {
			if slices.ContainsFunc(f.tables, namesTable) {
				return f
			}
		}
	case "42703": // undefined_column
		if namesColumn(string(AnyOutcome)) {
			return ForAnyOutcome
		}
		if namesColumn("detailed") { // it comes with rebase.details
			return ForDetails
		}
	}
	return nil
}
