package family

import (
	"context"
	"maps"
	"slices"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// The search for relatives goes up and down from the selected jobs, one generation in each round trip. It passes only
// jobs that have ended without success, and ends when it has read a fixed number of rows.

const (
	failed    = "failed"
	cancelled = "cancelled"
	succeeded = "succeeded"

	// rowsPerJob limits the children that the search reads for each job that it may examine, and also the steps.
	rowsPerJob = 4
	// maxGenerations limits the round trips.
	maxGenerations = 100
)

// A job is a selected job or a relative.
type job struct {
	id, parentID int64
	task, status string
	started      bool // by Workflow.Start
	hasSteps     bool

	parent   *job // nil unless the job is started, and its parent exists
	children []*job
	bond     bond
	kept     *Kept // of a parent
}

// broken reports whether the job has ended without success.
func (j *job) broken() bool { return j.status == failed || j.status == cancelled }

// joinsParent reports whether the job and its parent need a retry together.
func (j *job) joinsParent() bool {
	awaited := j.bond == needed || j.bond == kept
	return awaited && j.broken() && j.parent.broken()
}

// A tree contains the jobs that one call of Examine has read.
type tree struct {
	pool    pg.Pool
	access  schema.Access
	jobs    map[int64]*job
	room    int  // the maximum number of children, and of steps
	related bool // a job is a child of Start
	partial bool
}

// columnsSQL completes the rows d of rebase.details. It relies on the primary keys.
const columnsSQL = `
select d.id, coalesce(d.parent, 0), j.task, j.status, d.started is not null and d.parent < d.id,
  case when j.status in ('failed', 'cancelled') and j.detailed then
    (select true from rebase.steps e where e.job = d.id and e.kind = 'step' limit 1) end is true
from d
cross join lateral (select p.task, p.status, p.detailed from rebase.jobs p where p.id = d.id limit 1) j`

// jobsSQL returns the jobs $1.
const jobsSQL = `
with d as (
  select i.id, x.parent, x.started
  from unnest($1::bigint[]) i (id)
  left join lateral (select p.parent, p.started from rebase.details p where p.id = i.id limit 1) x on true
)` + columnsSQL

// childrenSQL returns at most $2 children of the jobs $1. It relies on details_parent.
const childrenSQL = `
with d as (
  select x.id, x.parent, x.started
  from unnest($1::bigint[]) i (id)
  cross join lateral (select p.id, p.parent, p.started from rebase.details p where p.parent = i.id order by p.parent, p.id limit $2) x
  limit $2
)` + columnsSQL

func (t *tree) query(ctx context.Context, sql string, args ...any) (jobs []*job, err error) {
	var j job
	add := func() { jobs = append(jobs, new(j)) }
	err = t.pool.Read(ctx, pg.Statement{SQL: sql, Args: args, Rows: pg.Each(add, &j.id, &j.parentID, &j.task, &j.status, &j.started, &j.hasSteps)})
	return jobs, err
}

// read reads the jobs and their relatives, and judges the children.
func (t *tree) read(ctx context.Context, ids []int64) error {
	var parents []int64 // whose children are still to be read
	room := t.room
	for generation := 0; len(ids)+len(parents) > 0; generation++ {
		if generation == maxGenerations {
			t.partial = true
			break
		}
		var jobs, children []*job
		var err error
		if len(ids) > 0 {
			jobs, err = t.query(ctx, jobsSQL, ids)
		}
		if err == nil && len(parents) > 0 {
			children, err = t.query(ctx, childrenSQL, parents, room)
			room -= len(children)
			t.partial = t.partial || room == 0
		}
		if err != nil {
			return err
		}
		ids, parents = t.add(append(jobs, children...))
	}
	return t.readJournals(ctx, t.link(ids))
}

// add adds the jobs that are new. It returns their parents that are still missing, and those of them that can have
// children.
func (t *tree) add(jobs []*job) (missing, parents []int64) {
	wanted := map[int64]bool{}
	for _, j := range jobs {
		if t.jobs[j.id] != nil {
			continue
		}
		t.jobs[j.id] = j
		t.related = t.related || j.started
		if j.started && j.broken() {
			wanted[j.parentID] = true
		}
		if j.hasSteps {
			parents = append(parents, j.id)
		}
	}
	maps.DeleteFunc(wanted, func(id int64, _ bool) bool { return t.jobs[id] != nil })
	return slices.Sorted(maps.Keys(wanted)), parents
}

// link connects the children to their parents, and returns the parents whose steps decide a bond. The search has not
// reached the jobs "unread".
func (t *tree) link(unread []int64) []int64 {
	parents := map[int64]bool{}
	for _, id := range slices.Sorted(maps.Keys(t.jobs)) {
		j := t.jobs[id]
		if !j.started || slices.Contains(unread, j.parentID) {
			continue
		}
		j.parent = t.jobs[j.parentID]
		if j.parent == nil || j.parent.status == succeeded {
			j.bond = continued
			continue
		}
		j.parent.children = append(j.parent.children, j)
		if j.broken() || j.parent.broken() {
			parents[j.parentID] = true
		}
	}
	return slices.Sorted(maps.Keys(parents))
}

// journalsSQL returns at most $2 entries of the journals of the jobs $1, one job after the other. It relies on the
// primary key. The stored failure of a child begins with its id.
func journalsSQL(a schema.Access) string {
	acts := `rebase.acts(i.id)`
	if !a.Migrated(schema.ForPaths) {
		acts = `(select e.kind collate "default", e.name collate "default", e.at from e)`
	}
	return `
select i.id, x.role, coalesce(x.child, 0), x.kind, x.name, x.at, x.kept is true
from unnest($1::bigint[]) i (id)
cross join lateral (
  with e as materialized (
    select p.kind, p.name, p.at, p.kept, p.deadline, p.children, left(p.error, 40) as error,
      case when p.size <= 18 or p.children is not null then left(p.value::text, 40) end as value
    from rebase.steps p
    where p.job = i.id and p.kind > 'signal'
  ), decisive as materialized (
    select 'failure' as role, substring(e.error from '^job ([0-9]{1,18}) (?:failed|was cancelled)')::bigint as child, e.kind, e.name, e.at, e.kept
    from e
    where e.kind = 'try' and e.deadline is null and starts_with(e.name, 'result of ')
    union all
    select 'passed', w.child, w.kind, w.name, w.at, null
    from (
      select distinct on (c.child) c.child, e.kind, e.name, e.at, e.value
      from e cross join unnest(e.children) c (child)
      where e.kind = 'wait'
      order by c.child, e.at desc) w
    where w.value <> '[{"child":' || w.child || '}]'
  )
  select d.role, d.child, d.kind collate "default", d.name collate "default", d.at, d.kept from decisive d
  union all
  select 'start', e.value::bigint, e.kind collate "default", e.name collate "default", e.at, null from e where e.kind = 'step' and e.value ~ '^[0-9]{1,18}$'
  union all
  select 'act', null, a.kind, a.name, a.at, null from ` + acts + ` a where a.at >= (select min(d.at) from decisive d)
) x
limit $2`
}

// readJournals judges the children of the parents, as far as there is room for their steps.
func (t *tree) readJournals(ctx context.Context, parents []int64) error {
	if len(parents) == 0 {
		return nil
	}
	journals := map[int64]*journal{}
	for _, id := range parents {
		journals[id] = newJournal()
	}
	var parent, child int64
	var role string
	var e entry
	rows := 0
	add := func() {
		rows++
		switch log := journals[parent]; role {
		case "start":
			log.starts[child] = e
		case "failure":
			log.failures[child] = e
		case "passed":
			log.passed[child] = e
		default:
			log.acts = append(log.acts, e)
		}
	}
	limit := t.room + maxEntries
	err := t.pool.Read(ctx, pg.Statement{SQL: journalsSQL(t.access), Args: []any{parents, limit}, Rows: pg.Each(add, &parent, &role, &child, &e.kind, &e.name, &e.at, &e.kept)})
	if err != nil {
		return err
	}
	if rows == limit {
		t.partial = true
		parents = parents[:slices.Index(parents, parent)]
	}
	for _, id := range parents {
		slices.SortFunc(journals[id].acts, byTime)
		t.jobs[id].judge(journals[id])
	}
	return nil
}

// maxEntries is enough for the journal of one parent, which has at most 1,000 steps and waits.
const maxEntries = 3000

// othersInFamily reports whether a descendant of the unit's first job has failed or has the same status, but is not in
// the unit. An example is a failed card payment below a child that has succeeded.
func (t *tree) othersInFamily(ctx context.Context, u unit) (others, complete bool, err error) {
	members := map[int64]bool{}
	for _, j := range u {
		members[j.id] = true
	}
	room := t.room / rowsPerJob
	level := []int64{u[0].id}
	for generation := 0; len(level) > 0 && room > 0 && generation < maxGenerations; generation++ {
		children, err := t.query(ctx, childrenSQL, level, room)
		if err != nil {
			return false, false, err
		}
		room -= len(children)
		level = nil
		for _, j := range children {
			selected := j.status == failed || j.status == u[0].status
			if selected && !members[j.id] {
				return true, true, nil
			}
			level = append(level, j.id)
		}
	}
	return false, len(level) == 0, nil
}
