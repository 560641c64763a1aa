package dashboard

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// The page that follows an action on many jobs lists those that stayed, and why. They are in its address, so nothing is
// stored.

// shownLeft is the maximum number of such jobs in an address.
const shownLeft = 20

// account returns the parameters of the page that follows an action. Each of the jobs that the action got is in one of
// their numbers.
func account(do string, got, changed int, r listing.Report) url.Values {
	address := url.Values{"did": {do}, "n": {fmt.Sprint(changed)}}
	locked := r.Count(listing.IsLocked)
	addNumber(address, "locked", locked)
	addNumber(address, "skipped", len(r)-locked)
	addNumber(address, "missed", got-changed-len(r))
	addNumber(address, "unlisted", len(r)-shownLeft)
	for _, l := range r[:min(len(r), shownLeft)] {
		address.Add("left", fmt.Sprintf("%d.%s.%d.%t", l.ID, l.Cause, l.Other, l.InSequence))
	}
	return address
}

// addNumber adds a number to an address if it is positive.
func addNumber(address url.Values, param string, n int) {
	if n > 0 {
		address.Set(param, fmt.Sprint(n))
	}
}

// leftJobs are the jobs that the last action has left.
type leftJobs struct {
	Jobs     listing.Report
	Unlisted int
	Advice   []string
}

// Left returns the jobs in the address. It ignores values that account has not written.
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
