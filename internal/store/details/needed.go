package details

// A parent takes a missing child for a failure. So retention keeps each child that its parent can still read, and an
// operator cannot delete such a child if it has succeeded.

const (
	// NeededBySQL is the id of the parent for which a deletion must leave the job j, or null.
	NeededBySQL = `case when j.detailed and j.status = 'succeeded' then ` + ReaderSQL + ` end`

	// ReaderSQL is the id of the parent that can still read the result of the job j, or null. That is a parent that has
	// not succeeded, because a Retry can run it again.
	ReaderSQL = `(
  select p.id
  from rebase.details d
  cross join lateral (select x.id from rebase.jobs x where x.id = d.parent and x.status <> 'succeeded' limit 1) p
  where d.id = j.id` + heldSQL + `
  limit 1)`

	// heldSQL limits that to the children of Workflow.Start that a step of the parent still holds. An endless job forgets
	// its steps in each round, and never succeeds. The search begins with the names after "result of ...", because the
	// outcomes of children hold nothing, and are half of the steps.
	heldSQL = `
  and (d.started is null or coalesce((` + holderSQL + ` and e.name >= 'result of!' limit 1), (` + holderSQL + ` limit 1)))`

	// holderSQL selects the steps that hold the child d. This is wider than "the step has started d": the Start of an older
	// child also counts, because the job has not begun a new round since. So most searches end at their first step,
	// although a parent can have 1,000. It relies on steps_pkey.
	holderSQL = `
    select true from rebase.steps e
    where e.job = d.parent and e.kind = 'step'
    and (e.children[1] <= d.id or case when e.size < 20 then e.value::text = d.id::text end)`
)

// Needed returns the query for the jobs that must stay if those of the array ids are deleted together. Its columns are
// id and parent. It relies on the primary keys.
func Needed(ids string) string {
	return `
select i.id, n.parent
from unnest(` + ids + `) i (id)
cross join lateral (select ` + NeededBySQL + ` as parent from rebase.jobs j where j.id = i.id limit 1) n
where n.parent is not null and n.parent not in (select unnest((select ` + ids + `)))`
}

// Released is the condition that the parent n.parent is running, and belongs to the task whose handler asks for the
// deletion. An endless job deletes the children of its earlier rounds in this way.
func Released(task string) string {
	return `exists (select from rebase.jobs o where o.id = n.parent and o.status = 'running' and o.task = ` + task + `)`
}
