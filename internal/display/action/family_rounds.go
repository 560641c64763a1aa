package action

import (
	"slices"

	"github.com/rebasejobs/rebase"
)

// InRounds divides the filters of a redrive, which have ids and one status each. In the result, each child comes before
// its parent. Otherwise a worker could run the parent first, which would get the child's old failure.
func (f Families) InRounds(groups []rebase.Filter) (list []rebase.Filter) {
	if len(f.Rounds) == 0 {
		return groups
	}
	last := 0
	for _, round := range f.Rounds {
		last = max(last, round)
	}
	for round := range last + 1 {
		for _, group := range groups {
			ids := slices.DeleteFunc(group.IDs.Slice(), func(id int64) bool { return f.Rounds[id] != round })
			if len(ids) > 0 {
				group.IDs = rebase.IDs(ids...)
				list = append(list, group)
			}
		}
	}
	return list
}
