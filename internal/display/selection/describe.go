package selection

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
)

// The sentence of Explain as a user may see it, for the page of a job and for the verdict.

// Describe returns the words that follow the name of the job in the sentence of an explanation. It redacts the job
// first, because the sentence contains errors. It leaves out the descendant, which needs its own redaction.
func (r *Reader) Describe(x *rebase.Explanation) string {
	if x.Rejection != "" { // it may contain values of the row
		rejected := *x.Job
		rejected.LastError = x.Rejection
		r.Hide(&rejected)
		x.Rejection = cmp.Or(rejected.LastError, Hidden)
	}
	stored := *x.Job
	r.Hide(x.Job)
	described := *x.Job
	if stored.LastError != "" {
		described.LastError = cmp.Or(described.LastError, Hidden)
	}
	// The real lane and sequence determine the form of the sentence.
	described.Lane = stored.Lane
	described.Sequence = stored.Sequence
	sentence := *x
	sentence.Job = &described
	sentence.Descendant = nil
	text := strings.TrimPrefix(sentence.String(), fmt.Sprintf("job %d (%s) ", x.Job.ID, x.Job.Task))
	if x.Reason == rebase.ReasonOutranked { // this sentence names no other lane
		text = r.hideHigherLane(x, text)
	} else if stored.Lane != x.Job.Lane {
		text = strings.ReplaceAll(text, fmt.Sprintf("lane %q", stored.Lane), "its lane")
	}
	if stored.Sequence != x.Job.Sequence {
		text = strings.ReplaceAll(text, fmt.Sprintf("sequence %q", stored.Sequence), "its sequence")
	}
	if x.Reason == rebase.ReasonRetry { // a headline must not end with "after"
		text = strings.Replace(text, ", after: ", "; last error: ", 1)
	}
	return format.Relative(x.At, text)
}

// hideHigherLane removes the name of the lane that outranks a job from a sentence, unless this user may see it.
func (r *Reader) hideHigherLane(x *rebase.Explanation, text string) string {
	if _, whole := r.VisibleLane(x.HigherTask, x.HigherLane); whole {
		return text
	}
	return strings.ReplaceAll(text, fmt.Sprintf("lane %q", x.HigherLane), "a lane")
}
