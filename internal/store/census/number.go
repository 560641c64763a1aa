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

type precision int

const (
	minimum precision = iota
	estimated
	exact
)

// A Number is a count of jobs, which is exact, an estimate or only a minimum.
type Number struct {
	Jobs      int
	precision precision
	pages     int // the pages of the sample that have such jobs
}

// Known reports whether the number is exact or an estimate. Otherwise it is only a minimum.
func (n Number) Known() bool { return n.precision != minimum }

// Exact reports whether all jobs were counted.
func (n Number) Exact() bool { return n.precision == exact }

// improvedBy returns the better of two numbers. An estimate is never below a count that has reached its limit.
func (n Number) improvedBy(other Number) Number {
	switch {
	case n.Exact():
		return n
	case other.Exact():
		return other
	}
	return Number{max(n.Jobs, other.Jobs), max(n.precision, other.precision), max(n.pages, other.pages)}
}

// counted returns the result of a count.
func counted(jobs int, complete bool) Number {
	if complete {
		return Number{Jobs: jobs, precision: exact}
	}
	return Number{Jobs: jobs}
}

// Numbers has a number for each task.
type Numbers map[string]Number

func (list Numbers) exact() bool {
	for _, n := range list {
		if !n.Exact() {
			return false
		}
	}
	return true
}

// worthCounting returns the tasks whose counts would be better than their estimates, and would probably end within
// the limit that they share. The smallest come first.
func (list Numbers) worthCounting(limit int) (tasks []string) {
	bySize := func(x, y string) int { return cmp.Or(cmp.Compare(list[x].Jobs, list[y].Jobs), cmp.Compare(x, y)) }
	for _, task := range slices.SortedFunc(maps.Keys(list), bySize) {
		n := list[task]
		goodEnough := n.Jobs > few && n.pages >= enoughPages
		if !n.Exact() && !goodEnough && n.Jobs <= limit {
			tasks = append(tasks, task)
			limit -= n.Jobs
		}
	}
	return tasks
}
