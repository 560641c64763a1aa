package format

import (
	"fmt"
	"maps"
	"slices"

	"github.com/rebasejobs/rebase/internal/store/listing"
)

// The words for what the end of jobs does to other jobs. The dashboard and the command line use the same ones.

// namedJobs is the maximum number of ids in a clause.
const namedJobs = 10

// UnknownEffects is the clause for effects that could not be read.
const UnknownEffects = "may start or cancel jobs that wait, and start subscribers of Task.Cancelled; these could not be counted"

// Effects returns a clause for each effect. Each completes the sentence "This …".
func Effects(e listing.Effects) (clauses []string) {
	add := func(text string, ids []int64) {
		if len(ids) > 0 {
			clauses = append(clauses, fmt.Sprintf(text, Plural(len(ids), "job"))+": "+IDs(ids, namedJobs))
		}
	}
	bound := ""
	if e.Capped {
		bound = "at least "
	}
	add("leaves %s whose success a parent still needs", slices.Sorted(maps.Keys(e.Needed)))
	add("also cancels "+bound+"%s that can only run after a success", e.Cancels)
	add("also cancels "+bound+"%s among the children that were started with Start or Call", e.Children)
	add("also ends the enqueues with Replace or Debounce that wait for %s, so their payloads never run", e.Absorbs)
	add("discards the newer payload of %s, although the job that was retried with the same key is older", e.Newer)
	add("starts %s whose turn in a sequence comes next", e.Next)
	add("starts %s whose wait with After then ends", e.Dependents)
	add("starts %s whose children have then all ended", e.Parents)
	add("continues %s whose awaited child has then ended, without a result", e.Awaiting)
	for _, s := range e.Subscribers {
		clauses = append(clauses, fmt.Sprintf("enqueues %s%s of task %q, which subscribes to cancellations", bound, Plural(s.Jobs, "job"), s.Task))
	}
	return clauses
}
