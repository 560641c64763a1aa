package details

import (
	"context"

	"github.com/rebasejobs/rebase/internal/pg"
)

// The statements with which a run compares its calls with the stored ones. internal/worker/journal/path.go has the
// rules, and schema/path.sql the functions.

// A Call is the kind of call that makes an entry. rebase.read_path returns the same words.
type Call string

const (
	CallStep   Call = "Step"
	CallTry    Call = "Try" // is stored as CallStep
	CallStart  Call = "Start"
	CallChild  Call = "Child" // the wait for a child; its outcome is stored as CallStep
	CallAwait  Call = "Await" // also AwaitChildren
	CallSleep  Call = "Sleep"
	CallSelect Call = "Select"

	callTolerated Call = "tolerated"
)

// An Origin describes how an entry was stored. Only Path reads it.
type Origin struct {
	At        int64 // in microseconds
	Call      Call
	Skippable bool // an edit or a retry may have led the job away from the entry
}

// pathSQL returns the time as a number, because its text depends on the application's DateStyle.
var pathSQL = journalColumns + `,
  (pg_catalog.date_part('epoch', at) operator(pg_catalog.*) 1000000)::pg_catalog.int8, call, skippable
from rebase.read_path($1::pg_catalog.int8, $2::pg_catalog.int4)` + readsSteps

// Path is Journal with the Origin of each entry. It also returns the names that Tolerate has stored.
func (s *Steps) Path(ctx context.Context) (all map[Key]Entry, tolerated map[string]bool, err error) {
	all, tolerated = map[Key]Entry{}, map[string]bool{}
	var r journalRow
	read := pg.Each(func() {
		if r.Call == callTolerated {
			tolerated[r.key.Name] = true
		} else {
			r.addTo(all)
		}
	}, append(r.fields(), &r.At, &r.Call, &r.Skippable)...)
	return all, tolerated, s.run(ctx, pg.Statement{SQL: pathSQL, Args: []any{s.Job, LargestEager}, Rows: read})
}

const tolerateSQL = `select rebase.tolerate($1::pg_catalog.int8, $2::pg_catalog.int8, $3::pg_catalog.text[])`

// Tolerate stores that the handler has continued without the values of these steps.
func (s *Steps) Tolerate(ctx context.Context, names []string) error {
	return s.run(ctx, pg.Statement{SQL: tolerateSQL, Args: []any{s.Job, s.Token, names}})
}

// markStartSQL records in the step $2 of the job $1 that its value $3 is the id of a child. It relies on steps_pkey.
const markStartSQL = `
update rebase.steps
set children = array[$3::pg_catalog.text::pg_catalog.int8]
where job operator(pg_catalog.=) $1::pg_catalog.int8 and kind operator(pg_catalog.=) 'step' and name operator(pg_catalog.=) $2::pg_catalog.text
and ` + pg.Replan

// ResultStep begins the name of the step that stores a child's outcome. The name of the child's Start follows.
const ResultStep = "result of "

// numberSQL is the value of the step e if it can be an id, and otherwise null.
const numberSQL = `case when e.size operator(pg_catalog.<=) 18 and e.value::pg_catalog.text operator(pg_catalog.~) '^[0-9]{1,18}$'
  then e.value::pg_catalog.text::pg_catalog.int8 end`

// ChildSQL is the id of the child that the step e has started, or null. The step has the mark of markStartSQL, or it
// contains the id of a child of its job: workers of version 29 store no mark. rebase.acts has the same rule. It relies
// on details_pkey.
const ChildSQL = `coalesce(e.children[1], (
  select (case when d.parent operator(pg_catalog.=) e.job then d.id end) from rebase.details d
  where d.id operator(pg_catalog.=) ` + numberSQL + `))`

// startedSQL returns the steps of the job $1 from which a Start may continue. ChildSQL misses an unmarked step whose
// child is deleted, so it is also enough that the job has awaited the number. It relies on steps_pkey.
const startedSQL = `
select e.name
from rebase.steps e
where e.job operator(pg_catalog.=) $1::pg_catalog.int8 and e.kind operator(pg_catalog.=) 'step' and ` + pg.Replan + `
and case
  when ` + ChildSQL + ` is not null then true
  when ` + numberSQL + ` is not null then exists (
    select from rebase.steps l
    where l.job operator(pg_catalog.=) e.job and (
      l.name operator(pg_catalog.=) pg_catalog.concat('` + ResultStep + `', e.name)
      or e.value::pg_catalog.text::pg_catalog.int8 operator(pg_catalog.=) any(l.children)))
end`

// Started returns the names of the steps that have started a child.
func (s *Steps) Started(ctx context.Context) (map[string]bool, error) {
	ctx, stop := lingering(ctx, ctx) // a stored step is also returned after the end of ctx
	defer stop()
	all := map[string]bool{}
	var name string
	return all, s.run(ctx, pg.Statement{SQL: startedSQL, Args: []any{s.Job}, Rows: pg.Each(func() { all[name] = true }, &name)})
}
