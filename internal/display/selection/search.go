package selection

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// A Found is the result of a search.
type Found struct {
	Jobs []*rebase.Job
	Next string    // the cursor that continues the search; "" if there are no more jobs
	Back time.Time // if the search has reached its deadline, the time of the last job that it examined
	Last int64     // the id of that job
}

// longPage is the number of jobs in a statement of a search without a limit.
const longPage = 1000

// matches lists the jobs of a selection as this user may see them. The caller needs at most limit jobs, or all if limit
// is zero. As in Queue.Jobs, an error can come with the last job that was examined. That job is not redacted.
//
// With Redact, the database does not get the text to search in payloads. The jobs that it returned would determine how
// far the search comes, and so reveal what Redact hides.
func (r *Reader) matches(ctx context.Context, f Selection, limit int) iter.Seq2[*rebase.Job, error] {
	sent := f.Filter
	view := r.View(f.Payloads)
	view.State = f.State
	if r.Redact == nil {
		sent.Limit = limit
		view.Page = cmp.Or(limit, longPage)
	} else { // jobs may be left out, so more than limit may be needed
		sent.PayloadContains = ""
		view.Page = min(view.Page, cmp.Or(limit, view.Page))
	}
	wanted := conditionsOf(&f.Filter)
	return func(yield func(*rebase.Job, error) bool) {
		for job, err := range Jobs(ctx, r.Queue, sent, view) {
			if err != nil {
				yield(job, err)
				return
			}
			r.Hide(job)
			visible := r.SeesAll() || wanted.match(job, &f.Filter)
			if visible && !yield(job, nil) {
				return
			}
		}
	}
}

// Search appends jobs to those found, up to a total of limit. If the deadline ends the search, this is not an error.
func (r *Reader) Search(ctx context.Context, s *Found, f Selection, limit int) error {
	for job, err := range r.matches(ctx, f, limit-len(s.Jobs)+1) {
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
		if len(s.Jobs) == limit { // one more than a page has
			s.Next = s.Jobs[limit-1].Cursor()
			return nil
		}
		if r.Redact != nil && f.Payloads != listing.WholePayloads { // only Redact has needed the whole job
			job.Payload = listing.Excerpt(job.Payload, f.PayloadContains)
			job.Result = nil
		}
		s.Jobs = append(s.Jobs, job)
	}
	return nil
}

// TimedOut reports whether err means that the time of a page is over.
func TimedOut(ctx context.Context, err error) bool {
	return ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded)
}

// Linked reports whether a job may wait for another one, or belongs to a parent. An operation must get such jobs in one
// call, because it chooses their order.
func Linked(j *rebase.Job) bool {
	related := j.Sequence != "" || len(j.After) > 0 || j.Parent != 0 || j.Parked()
	return related && j.Status != rebase.StatusSucceeded
}

// Candidates lists the jobs that an action on a selection may change. They are redacted only if Redact may hide the text
// that the selection searches.
func (r *Reader) Candidates(ctx context.Context, f Selection) iter.Seq2[*rebase.Job, error] {
	reader := *r
	if !conditionsOf(&f.Filter).mayBeHidden() {
		reader.Redact = nil // it would need the payloads
	}
	return reader.matches(ctx, f, 0)
}

// MissesBodies reports whether a filter searches payloads, and includes the task that delivers webhooks. The caller
// passes its name, because this package cannot import package webhook, and whether the queue has webhooks. A search does
// not decode their bodies, because the same filters select jobs for deletion.
func MissesBodies(f rebase.Filter, webhookTask string, hasWebhooks bool) bool {
	includesWebhooks := f.Task == "" && hasWebhooks || f.Task == webhookTask
	return SearchesPayloads(f) && includesWebhooks
}

// Hint returns the likely reason for which the search for a text has found no job, or "".
func Hint(text string, inPayloads bool) string {
	switch fault := format.JSONFault(text); {
	case fault != "" && strings.HasPrefix(strings.TrimSpace(text), "{"):
		return "The text is not a JSON object, so it cannot select jobs by their fields: " + fault + "."
	case inPayloads && strings.Contains(text, `"`) && !strings.Contains(text, `":`) && !strings.Contains(text, `\"`):
		return "Within a string, a payload stores each quotation mark after a backslash: " + strings.ReplaceAll(format.Short(200, text), `"`, `\"`)
	}
	return ""
}

// SearchesPayloads reports whether a filter has a condition on payloads.
func SearchesPayloads(f rebase.Filter) bool { return f.Payload != nil || f.PayloadContains != "" }
