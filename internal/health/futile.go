package health

import (
	"fmt"
	"slices"

	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/store/details"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// A redrive leaves the dead letters that have expired, and some workflows only fail again. The advice counts both apart.
// The level does not change.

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

// withoutRepeats returns the finding with the advice for those of its dead letters whose stored outcome a retry keeps.
func (st *state) withoutRepeats(f Finding, ids []int64) Finding {
	var list []details.Repeat
	if list, st.err = details.Repeats(st.ctx, st.reader.Pool, ids[:min(len(ids), examinedJobs)]); len(list) == 0 {
		return f
	}
	example := st.command(fmt.Sprintf(" “rebase retry %d --dry-run” has the details.", list[0].Job), f.Task, "")
	if len(list) < len(ids) || f.sampled {
		f.Next += " At least " + format.Plural(len(list), "job") + " would get the same stored failure or timeout again." + example
		return f
	}
	f.Next = "A redrive does not help, because it keeps the stored failure or timeout that has ended each job." + example
	f.Action = ""
	f.caution = ""
	return f
}
