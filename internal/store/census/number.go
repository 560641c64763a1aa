package census

import (
	"cmp"
	"maps"
	"slices"
)

// A number begins as a minimum. A sample turns it into an estimate, and a count that ends within its limit makes it
// exact.

// enoughPages is the number of pages from which an estimate has a standard error of at most about a tenth.
const enoughPages = 100

// A Number is the result of a count or an estimate.
type Number struct {
	Jobs  int
	Exact bool // all jobs were counted
	pages int  // the pages of the sample that have such jobs
}

// improvedBy returns the better of two numbers. An estimate is never below a count that has reached its limit.
func (n Number) improvedBy(other Number) Number {
	switch {
	case n.Exact:
		return n
	case other.Exact:
		return other
	}
	return Number{Jobs: max(n.Jobs, other.Jobs), pages: max(n.pages, other.pages)}
}

// Numbers has a number for each task.
type Numbers map[string]Number

func (list Numbers) exact() bool {
	for _, n := range list {
		if !n.Exact {
			return false
		}
	}
	return true
}

// worthCounting returns the tasks whose counts would be better than their estimates, and would probably end within
// the limit that they share. The smallest come first. A number up to small is always worth counting.
func (list Numbers) worthCounting(limit, small int) (tasks []string) {
	bySize := func(x, y string) int { return cmp.Or(cmp.Compare(list[x].Jobs, list[y].Jobs), cmp.Compare(x, y)) }
	for _, task := range slices.SortedFunc(maps.Keys(list), bySize) {
		n := list[task]
		goodEnough := n.Jobs > small && n.pages >= enoughPages
		if !n.Exact && !goodEnough && n.Jobs <= limit {
			tasks = append(tasks, task)
			limit -= n.Jobs
		}
	}
	return tasks
}
