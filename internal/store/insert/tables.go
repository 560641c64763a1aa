package insert

import (
	"slices"

	"github.com/rebasejobs/rebase/internal/schema"
)

// Some options need tables that the oldest supported schema lacks. A statement that names a missing table aborts its
// transaction, so the caller's transaction is first asked for the table.

// Needs returns the newest feature that the jobs need, or nil. Replace does not count, because it needs its table only
// if a key is taken.
func Needs(jobs []*Job, event bool) *schema.Feature {
	switch {
	case slices.ContainsFunc(jobs, (*Job).takesAnyOutcome):
		return schema.ForAnyOutcome
	case slices.ContainsFunc(jobs, (*Job).isParked):
		return schema.ForConditions
	case slices.ContainsFunc(jobs, (*Job).isLinked):
		return schema.ForDetails
	case slices.ContainsFunc(jobs, (*Job).holdsKey):
		return schema.ForReplacements
	case event:
		return schema.ForTopics
	}
	return nil
}
