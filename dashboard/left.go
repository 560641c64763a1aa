package dashboard

import (
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// The page that follows an action on many jobs lists those that stayed, and why. They are in its address, so nothing is
// stored.

// shownLeft is the maximum number of such jobs in an address.
const shownLeft = 20

// addLeft adds the report to the address of the next page.
func addLeft(address url.Values, r listing.Report) {
	for _, l := range r[:min(len(r), shownLeft)] {
		address.Add("left", fmt.Sprintf("%d.%s.%d.%t", l.ID, l.Cause, l.Other, l.InSequence))
	}
	if len(r) > shownLeft {
		address.Set("unlisted", fmt.Sprint(len(r)-shownLeft))
	}
}

// without removes the jobs of the report from a list of ids.
func without(ids string, r listing.Report) string {
	left := map[string]bool{}
	for _, l := range r {
		left[fmt.Sprint(l.ID)] = true
	}
	return strings.Join(slices.DeleteFunc(strings.Fields(ids), func(id string) bool { return left[id] }), " ")
}

// leftJobs are the jobs that the last action has left.
type leftJobs struct {
	Jobs     listing.Report
	Unlisted int
	Advice   []string
}

// Left returns the jobs in the address. It ignores values that addLeft has not written.
func (v *view) Left() (p leftJobs) {
	for _, text := range v.Query["left"] {
		var l listing.Left
		_, err := fmt.Sscan(strings.ReplaceAll(text, ".", " "), &l.ID, &l.Cause, &l.Other, &l.InSequence)
		if err == nil && len(p.Jobs) < shownLeft {
			p.Jobs = append(p.Jobs, l)
		}
	}
	p.Unlisted, _ = strconv.Atoi(v.Query.Get("unlisted"))
	p.Advice = action.KeyAdvice(p.Jobs)
	return p
}
