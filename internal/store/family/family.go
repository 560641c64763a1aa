// Package family decides what a retry of some jobs means for their parents and children of Workflow.Start. The verdict,
// the command line and the dashboard all use [Examine], and internal/display/action has its words.
//
// A retry changes only the selected jobs. So a parent that is retried alone gets the old failure of its child again, and
// a child that is retried alone can repeat work that its parent has replaced.
//
// read.go reads the relatives, and bond.go judges each child. This file joins the children to units, which must be
// retried together. Examine takes no locks, so its result holds for the moment of the call.
package family

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// An Outlook describes what a retry of the selected jobs does to their families. Its lists of jobs are sorted. It is
// zero if none of the jobs is a parent or a child.
type Outlook struct {
	// Continued are selected jobs whose parent or further ancestor has continued without them, or was cancelled.
	Continued []int64

	// Parents and Children also need the retry, but are not selected. A selected job gets the failure of one of Children.
	Parents, Children []int64
	// Repair has these relatives, and the selected jobs except those of Continued and Kept. It is zero if it would be
	// the selection, or empty.
	Repair Repair

	// Kept are the parents that keep a failure although the child runs again.
	Kept []Kept
	// Afterwards repairs the families of the first NamedKept of these parents, when they have forgotten the failures.
	Afterwards Repair

	// Rounds orders a redrive of both dead letters and cancelled jobs, which takes one status at a time. A parent has a
	// later round than its children with the other status. Most jobs are missing, and have the round 0.
	Rounds map[int64]int

	Related bool // a selected job is a parent or a child
	Partial bool // there are more jobs than were examined
}

// A Kept is a parent that keeps the failures of children.
type Kept struct {
	Parent    int64
	Children  []int64
	Steps     []string // all that Queue.Edit must forget, the oldest first
	Reactions []string // those of Steps that may have had an effect
	Waits     bool     // one of Reactions is a wait

	// Wakes means that the parent is in one of the waits, and runs after the edit. Its children must be pending by then.
	Wakes bool
}

// A Repair selects the jobs of a redrive. At most one of Family, Tasks and IDs is set.
type Repair struct {
	Family int64
	Tasks  []string // each needs its own redrive, in this order
	IDs    []int64

	Failed, Cancelled bool // the statuses of the jobs
	More              bool // IDs are only the first jobs
}

// Exists reports whether the repair has jobs.
func (r Repair) Exists() bool { return r.Failed || r.Cancelled }

const (
	// NamedKept is the number of parents for which advice names the steps.
	NamedKept = 20
	// maxIDs is the number of ids that fit into a command and into an address.
	maxIDs = 200
)

// Examine returns the outlook of a retry of the jobs. It examines only the first jobs, at most "most" of them, and a
// proportional number of relatives. If the role cannot read children and steps, the outlook is zero.
func Examine(ctx context.Context, pool pg.Pool, ids []int64, most int) (o Outlook, err error) {
	if len(ids) == 0 {
		return o, nil
	}
	access, err := schema.AccessOf(ctx, pool)
	readable := access.Can("select", schema.Details) && access.Can("select", schema.Steps)
	if err != nil || !readable || !access.Migrated(schema.ForChildren) {
		return o, err
	}
	t := &tree{pool: pool, access: access, jobs: map[int64]*job{}, room: most * rowsPerJob}
	selected := map[int64]bool{}
	var examined []int64
	for _, id := range ids {
		if !selected[id] && len(examined) < most {
			examined = append(examined, id)
		}
		selected[id] = true
	}
	if err := t.read(ctx, examined); err != nil || !t.related {
		return o, err
	}
	t.partial = t.partial || len(examined) < len(selected)
	o = Outlook{Related: true, Rounds: map[int64]int{}}
	repaired, afterwards := o.judge(t.units(examined), selected)
	differs := len(o.Continued)+len(o.Kept)+len(o.Parents)+len(o.Children) > 0
	if differs {
		uniform := len(o.Continued)+len(o.Kept) == 0
		o.Repair, err = t.repair(ctx, repaired, uniform)
	}
	if err == nil {
		o.Afterwards, err = t.repair(ctx, afterwards, false)
	}
	o.Partial = t.partial
	return o, err
}

// A unit contains jobs that have ended without success, and need each other. Each job comes after its parent.
type unit []*job

// units returns the units that contain the jobs.
func (t *tree) units(ids []int64) (list []unit) {
	seen := map[*job]bool{}
	for _, id := range ids {
		top := t.jobs[id]
		if top == nil || !top.broken() {
			continue
		}
		for top.joinsParent() {
			top = top.parent
		}
		if seen[top] {
			continue
		}
		seen[top] = true
		u := unit{top}
		for i := 0; i < len(u); i++ {
			for _, child := range u[i].children {
				if child.joinsParent() {
					u = append(u, child)
				}
			}
		}
		list = append(list, u)
	}
	return list
}

// judge sorts the units into the three cases. It returns those for Repair and for Afterwards.
func (o *Outlook) judge(units []unit, selected map[int64]bool) (repaired, afterwards []unit) {
	known := map[int64]bool{} // a waiting parent can keep the failures of several units
	named := map[int64]bool{}
	for _, u := range units {
		u.order(o.Rounds)
		keepers := u.keepers()
		switch {
		case u.unwanted(selected):
			o.Continued = append(o.Continued, u.among(selected)...)
		case len(keepers) > 0:
			for _, k := range keepers {
				if !known[k.Parent] {
					known[k.Parent] = true
					named[k.Parent] = len(o.Kept) < NamedKept
					o.Kept = append(o.Kept, *k)
				}
			}
			if !slices.ContainsFunc(keepers, func(k *Kept) bool { return !named[k.Parent] }) {
				afterwards = append(afterwards, u)
			}
		default:
			o.addMissing(u, selected)
			repaired = append(repaired, u)
		}
	}
	slices.Sort(o.Continued)
	slices.Sort(o.Parents)
	slices.Sort(o.Children)
	return repaired, afterwards
}

// addMissing adds the jobs of the unit that are not selected.
func (o *Outlook) addMissing(u unit, selected map[int64]bool) {
	above := map[*job]bool{} // the jobs with a selected descendant
	for _, j := range slices.Backward(u) {
		above[j.parent] = above[j.parent] || above[j] || selected[j.id]
	}
	below := map[*job]bool{} // the jobs with a selected ancestor
	for _, j := range u {
		below[j] = j != u[0] && (below[j.parent] || selected[j.parent.id])
		switch {
		case selected[j.id]:
		case below[j]:
			o.Children = append(o.Children, j.id)
		case above[j]:
			o.Parents = append(o.Parents, j.id)
		}
	}
}

// unwanted reports whether no job will read the result of the unit. A cancelled job is wanted again only if the
// operator has selected a cancelled job.
func (u unit) unwanted(selected map[int64]bool) bool {
	undoes := slices.ContainsFunc(u, func(j *job) bool { return j.status == cancelled && selected[j.id] })
	return u[0].bond == continued || u[0].status == cancelled && !undoes
}

// keepers returns the parents in and above the unit that keep a failure.
func (u unit) keepers() (list []*Kept) {
	if u[0].bond == kept { // the parent is unfinished
		list = append(list, u[0].parent.kept)
	}
	for _, j := range u {
		if j.kept != nil {
			list = append(list, j.kept)
		}
	}
	return list
}

func (u unit) among(selected map[int64]bool) (ids []int64) {
	for _, j := range u {
		if selected[j.id] {
			ids = append(ids, j.id)
		}
	}
	return ids
}

// order adds the rounds of the unit's parents.
func (u unit) order(rounds map[int64]int) {
	for _, j := range slices.Backward(u[1:]) {
		round := rounds[j.id]
		if j.status != j.parent.status {
			round++
		}
		if round > rounds[j.parent.id] {
			rounds[j.parent.id] = round
		}
	}
}

// repair returns the simplest selection of the units. If uniform, all examined jobs are in them, so the other dead
// letters of their tasks probably need the same repair.
func (t *tree) repair(ctx context.Context, units []unit, uniform bool) (r Repair, err error) {
	jobs := slices.Concat(units...)
	r.Failed = slices.ContainsFunc(jobs, func(j *job) bool { return j.status == failed })
	r.Cancelled = slices.ContainsFunc(jobs, func(j *job) bool { return j.status == cancelled })
	if !r.Exists() {
		return r, nil
	}
	many := len(jobs) > maxIDs || t.partial
	oneStatus := r.Failed != r.Cancelled // an address cannot select a family with two
	if len(units) == 1 && len(jobs) > 1 && oneStatus {
		others, complete, err := t.othersInFamily(ctx, units[0])
		if err != nil {
			return Repair{}, err
		}
		if !others && (complete || many) {
			r.Family = jobs[0].id
			return r, nil
		}
		uniform = uniform && !others
	}
	if many && uniform && !r.Cancelled {
		r.Tasks = tasksOf(jobs)
		return r, nil
	}
	for _, u := range units {
		for _, j := range slices.Backward(u) { // a part of a unit must not have a parent without its children
			r.IDs = append(r.IDs, j.id)
		}
	}
	r.More = many
	r.IDs = r.IDs[:min(len(r.IDs), maxIDs)]
	slices.Sort(r.IDs)
	return r, nil
}

// tasksOf returns the tasks of the jobs of some units, those of children before those of their parents.
func tasksOf(jobs []*job) []string {
	height := map[*job]int{}
	tasks := map[string]int{}
	for _, j := range slices.Backward(jobs) {
		height[j.parent] = max(height[j.parent], height[j]+1)
		tasks[j.task] = max(tasks[j.task], height[j])
	}
	return slices.SortedFunc(maps.Keys(tasks), func(x, y string) int { return cmp.Or(cmp.Compare(tasks[x], tasks[y]), cmp.Compare(x, y)) })
}
