package health

import (
	"slices"

	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// A redrive leaves the dead letters that have expired, so the advice counts them apart. The level does not change.

// withoutExpired returns the finding with the advice that fits the expiry of its dead letters.
func (st *state) withoutExpired(f Finding) Finding {
	ids := f.redriven
	single := f.Action == RetryJob || f.Action == RetryInstead
	if single {
		ids = []int64{f.Job}
	}
	if len(ids) == 0 || st.err != nil {
		return f
	}
	var e action.Expiry
	if e, st.err = action.ExpiryOf(st.ctx, st.reader.Pool, ids, "failed"); st.err != nil {
		return f.withoutAdvice()
	}
	const remedy = " A retry removes the expiry, so use it only for work that is still wanted."
	switch n := len(e.Expired); {
	case n == 0:
		return f
	case single:
		f.Next = "That job has expired. To continue without its work, mark it as succeeded." + remedy
		f.Action = MarkSucceeded
		f.Twin = 0
	case n < len(ids) || f.sampled:
		f.Next += " A redrive leaves out " + format.Plural(format.AtLeast(n, f.sampled), "job") + " whose expiry has passed."
	default:
		f.Next = "Fix the cause. All these jobs have expired, so a redrive leaves them. Delete them if their work is obsolete." + remedy
		f.Action = ""
	}
	f.redriven = slices.DeleteFunc(f.redriven, listing.SetOf(e.Expired).Has)
	return f
}
