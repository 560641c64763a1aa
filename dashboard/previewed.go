package dashboard

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// An action changes no job that has entered its filter since the preview. If the preview has counted all jobs, its form
// has their ids in the field "counted". Otherwise the action compares the stored times of each job with the time of the
// page; see listing.Preview.

// changedBy returns the first jobs of the filter that the action changes, at most rebase.StatsCap of them. statuses is
// the result of Selected, and named means that the operator has selected the jobs by their ids. With an error, it returns
// the jobs so far.
func (v *view) changedBy(ctx context.Context, a *action.Action, f rebase.Filter, statuses []string, named bool) (ids []int64, err error) {
	switch len(statuses) {
	case 0:
		return nil, nil
	case 1:
		f.Status = rebase.Status(statuses[0])
	default:
		f.Unfinished = a == action.Cancel // two searches would miss jobs that change between them
	}
	var view listing.View
	if a == action.RunNow {
		view.State = listing.Scheduled
	}
	seen := listing.IDSet{} // a job that is postponed during the search appears again
	for j, err := range selection.Jobs(ctx, v.Queue, f, view) {
		if err != nil {
			return ids, err
		}
		if a.Takes(j, v.Now, named) && !seen.Has(j.ID) {
			seen.Add(j.ID)
			ids = append(ids, j.ID)
		}
		if len(ids) == rebase.StatsCap {
			break
		}
	}
	return ids, nil
}

// Counted returns the value of the field "counted", or "" if the preview has not counted all jobs.
func (p *confirmPage) Counted() string {
	if p.Least {
		return ""
	}
	return strings.Trim(fmt.Sprint(p.counted), "[]")
}

// asPreviewed limits a selection to the jobs of its preview. The action must use the returned context.
func (v *view) asPreviewed(ctx context.Context, a *action.Action, s selection.Selection, counted []int64) (context.Context, selection.Selection) {
	switch {
	case counted == nil && s.IDs == nil:
		ended := !s.FinishedAfter.IsZero() || !s.FinishedBefore.IsZero()
		byStatus := s.Status != "" || s.ErrorContains != "" || ended || a == action.RunNow
		ctx = listing.WithPreview(ctx, listing.Preview{At: v.shown, ByStatus: byStatus, Due: s.State == listing.Ready})
	case counted == nil: // view.unchanged has checked each job
	case s.IDs == nil:
		s.IDs = rebase.IDs(counted...)
	default:
		shown := setOf(counted)
		s.IDs = rebase.IDs(slices.DeleteFunc(s.IDs.Slice(), func(id int64) bool { return !shown.Has(id) })...)
	}
	return ctx, s
}

// entered counts the jobs that an action has left because they were not in its preview. It ignores errors, because the
// action has succeeded.
func (v *view) entered(a *action.Action, s selection.Selection, counted []int64, left listing.Report, into url.Values) {
	ctx, cancel := context.WithTimeout(v.r.Context(), v.patience)
	defer cancel()
	if s.CreatedBefore.Equal(v.shown) { // FreezeTimes has added these limits
		s.CreatedBefore = time.Time{}
	}
	if s.FinishedBefore.Equal(v.shown) {
		s.FinishedBefore = time.Time{}
	}
	f, more, err := v.ToIDs(ctx, s)
	if err != nil {
		return
	}
	ids, err := v.changedBy(ctx, a, f, a.Selected(s.Filter), s.IDs != nil)
	least := more || err != nil || len(ids) == rebase.StatsCap
	known := setOf(counted)
	for _, l := range left {
		known.Add(l.ID)
	}
	if n := len(slices.DeleteFunc(ids, known.Has)); n > 0 {
		into.Set("entered", fmt.Sprint(n))
		if least {
			into.Set("least", "1")
		}
	}
}

func setOf(ids []int64) listing.IDSet {
	set := listing.IDSet{}
	for _, id := range ids {
		set.Add(id)
	}
	return set
}
