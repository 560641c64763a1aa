package action

import "github.com/rebasejobs/rebase"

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
			part := group
			part.IDs = nil
			for _, id := range group.IDs {
				if f.Rounds[id] == round {
					part.IDs = append(part.IDs, id)
				}
			}
			if part.IDs != nil {
				list = append(list, part)
			}
		}
	}
	return list
}
