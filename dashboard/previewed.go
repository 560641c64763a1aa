package dashboard

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// The form of a preview has the ids of the jobs that it has counted, in the field "counted". The action changes only
// those of them that still match the filter, and its result accounts for the others.

// maxCounted is the maximum number of ids in a form. Proxies often limit a form to 1 MB.
const maxCounted = 50_000

// A count contains the first jobs of a selection that an action changes.
type count struct {
	counted []int64
	Partial bool // more jobs may match
	ordered bool // the action must get all jobs of the selection, because it chooses their order
}

// count searches for at most maxCounted jobs. named means that the operator has selected the jobs by their ids. With an
// error, it returns the jobs so far.
func (v *view) count(ctx context.Context, a *action.Action, s selection.Selection, statuses []string, named bool) (c count, err error) {
	switch len(statuses) {
	case 0:
		return c, nil
	case 1:
		s.Status = rebase.Status(statuses[0])
	default:
		s.Unfinished = a == action.Cancel // two searches would miss jobs that change between them
	}
	if a == action.RunNow && s.State == "" {
		s.State = listing.Scheduled
	}
	seen := listing.IDSet{} // a job that is postponed during the search appears again
	for j, err := range v.Candidates(ctx, s) {
		if err == nil && (seen.Has(j.ID) || !a.Takes(j, v.Now, named)) {
			continue
		}
		if err != nil || len(c.counted) == v.maxCounted {
			c.Partial = true
			return c, err
		}
		seen.Add(j.ID)
		c.counted = append(c.counted, j.ID)
		c.ordered = c.ordered || s.Family != 0 || a.Orders(j)
	}
	return c, nil
}

// Counted returns the value of the field "counted".
func (c *count) Counted() string { return spaced(c.counted) }

// spaced formats ids for an address or a form.
func spaced(ids []int64) string { return strings.Trim(fmt.Sprint(ids), "[]") }

// previewed returns the jobs of the selection that its preview has counted. Only a selection by ids needs no preview.
func (v *view) previewed(s selection.Selection) ([]int64, error) {
	form, err := v.Filter(url.Values{"id": strings.Fields(v.r.PostFormValue("counted"))})
	switch {
	case err != nil:
		return nil, err
	case s.IDs == nil && form.IDs == nil:
		return nil, &rebase.PayloadError{Field: "counted", Reason: "the form names no jobs. Open the preview again"}
	case s.IDs == nil:
		return form.IDs.Slice(), nil
	case form.IDs == nil:
		return s.IDs.Slice(), nil
	}
	named := listing.SetOf(s.IDs.Slice())
	return slices.DeleteFunc(form.IDs.Slice(), func(id int64) bool { return !named.Has(id) }), nil
}

// entered returns the number of jobs that match a selection, and that its preview has not counted. It is a minimum
// after an error, because the action has succeeded.
func (v *view) entered(a *action.Action, s selection.Selection, counted []int64) (n int, least bool) {
	ctx, cancel := context.WithTimeout(v.r.Context(), v.patience)
	defer cancel()
	now, _ := v.count(ctx, a, s, a.Selected(s.Filter), s.IDs != nil)
	return len(slices.DeleteFunc(now.counted, listing.SetOf(counted).Has)), now.Partial
}
