package selection

import (
	"context"
	"errors"
	"time"

	"github.com/rebasejobs/rebase"
)

// inState reports whether a pending job is in one of States.
func (r *Reader) inState(j *rebase.Job, state string) bool {
	switch state {
	case "ready":
		return !j.RunAt.After(r.Now)
	case "scheduled":
		return j.RunAt.After(r.Now)
	case "retrying":
		return j.Attempts > 0
	}
	return true
}

// A Found is the result of a search.
type Found struct {
	Jobs []*rebase.Job
	Next string    // the cursor that continues the search; "" if there are no more jobs
	Back time.Time // if the search has reached its deadline, the time of the last job that it examined
	Last int64     // the id of that job
}

// Search appends jobs to those found, up to a total of limit. If the deadline ends the search, this is not an error.
//
// With Redact, the database does not get the text to search in payloads. The jobs that it returned would determine how far the
// search comes, and so reveal what Redact hides.
func (r *Reader) Search(ctx context.Context, s *Found, f Selection, limit int) error {
	sent := f.Filter
	switch {
	case r.Redact != nil:
		sent.PayloadContains = ""
	case f.State == "": // otherwise jobs may be left out
		sent.Limit = limit - len(s.Jobs) + 1 // reads no more payloads than necessary
	}
	wanted := conditionsOf(&f.Filter)
	for job, err := range r.Queue.Jobs(ctx, sent) {
		if err != nil {
			if job == nil || !TimedOut(ctx, err) {
				return err
			}
			s.Next = job.Cursor()
			s.Back = job.CreatedAt
			s.Last = job.ID
			if job.FinishedAt != nil {
				s.Back = *job.FinishedAt
			}
			return nil
		}
		r.Hide(job)
		if !wanted.match(job, &f.Filter) || !r.inState(job, f.State) {
			continue
		}
		if len(s.Jobs) == limit { // one more than a page has
			s.Next = s.Jobs[limit-1].Cursor()
			return nil
		}
		s.Jobs = append(s.Jobs, job)
	}
	return nil
}

// TimedOut reports whether err means that the time of a page is over.
func TimedOut(ctx context.Context, err error) bool {
	return ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded)
}

// Linked reports whether a job may wait for another one, or belongs to a parent. An operation must get such jobs in one call, because
// it chooses their order.
func Linked(j *rebase.Job) bool {
	related := j.Sequence != "" || len(j.After) > 0 || j.Parent != 0 || j.Parked()
	return related && j.Status != rebase.StatusSucceeded
}

// narrowed is the maximum number of jobs that an action changes if the database cannot apply the selection alone. It does not
// apply to linked jobs.
const narrowed = 1000

// ToIDs returns the filter for an action. It replaces a selection by the ids of its jobs if it has a State, or if Redact may hide
// the text that it searches. If more is true, the ids may not be all.
func (r *Reader) ToIDs(ctx context.Context, f Selection) (_ rebase.Filter, more bool, err error) {
	mayBeHidden := r.Redact != nil && conditionsOf(&f.Filter).mayBeHidden()
	if f.State == "" && !mayBeHidden {
		return f.Filter, false, nil
	}
	byID := rebase.Filter{IDs: []int64{}, Status: f.Status, Family: f.Family, Sequence: f.Sequence, WaitsFor: f.WaitsFor, Signal: f.Signal, Unreceived: f.Unreceived}
	linked := false
	for {
		s := new(Found)
		err := r.Search(ctx, s, f, narrowed)
		if err != nil && linked && TimedOut(ctx, err) {
			return byID, true, nil
		}
		if err != nil {
			return f.Filter, false, err
		}
		for _, j := range s.Jobs {
			byID.IDs = append(byID.IDs, j.ID)
			linked = linked || Linked(j)
		}
		more = s.Next != ""
		timedOut := s.Last != 0
		if !more || !linked || timedOut {
			return byID, more, nil
		}
		f.Cursor = s.Next
	}
}
