package insert

import (
	"slices"
	"strings"

	"github.com/rebasejobs/rebase/internal/schema"
)

// Some options need tables that the oldest supported schema lacks. A statement that names a missing table aborts its
// transaction, so the caller's transaction is first asked for the table.

// MissingFeature returns the feature that the schema lacks according to err, or nil. It serves calls on the pool, which
// have no transaction to protect, and so save the query of the catalog.
func MissingFeature(err error) *schema.Feature {
	switch {
	case !hasState(err, "42P01", "42703"): // undefined_table, undefined_column
		return nil
	case strings.Contains(err.Error(), "any_outcome"):
		return schema.ForAnyOutcome
	case strings.Contains(err.Error(), "detailed"): // the column that comes with rebase.details
		return schema.ForDetails
	}
	return schema.FeatureOf(err)
}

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
