package health

import (
	"slices"
	"strings"

	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/store/family"
)

// A retry of a parent or a child can fail again, or do work twice. So each finding that advises a retry is checked
// against the relatives of its jobs. Only its advice changes, and never its level.

// examinedJobs is the number of a finding's jobs whose relatives are read. The preview of the redrive examines more.
const examinedJobs = 300

// amongRelatives returns the finding with the advice that fits the expiry and the families of its jobs.
func (st *state) amongRelatives(f Finding) Finding {
	f = st.withoutExpired(f)
	ids := f.redriven
	if f.Action == RetryJob {
		ids = []int64{f.Job}
	}
	if len(ids) == 0 || st.err != nil {
		return f
	}
	var families action.Families
	families.Outlook, st.err = family.Examine(st.ctx, st.reader.Pool, ids, examinedJobs, f.sampled)
	if st.err != nil {
		return f.withoutAdvice()
	}
	var texts []string
	for _, note := range families.Notes() {
		texts = append(texts, note.Text)
		f.Steps = append(f.Steps, note.Steps...)
	}
	if families.Partial {
		texts = append(texts, "Only some of the jobs were checked, so do not redrive the whole task, and check again afterwards.")
	}
	if texts == nil {
		return st.withoutRepeats(f, ids)
	}
	f.Next = strings.Join(texts, " ")
	f.runbook = familyRunbook
	f.Action = RepairFamily
	if f.Steps == nil {
		f.Action = ""
		f.caution = ""
	}
	return f
}

// repairOnce removes a repair that an earlier finding has, because a parent and its child both name that of their family.
func repairOnce(list []Finding) {
	for i := range list {
		f := &list[i]
		same := func(earlier Finding) bool { return slices.Equal(earlier.Steps, f.Steps) }
		if f.Steps != nil && slices.ContainsFunc(list[:i], same) {
			f.Next += " An earlier finding of the verdict has the repair."
			f.Action = ""
			f.Steps = nil
		}
	}
}

// withoutAdvice returns the finding for a check that has not read everything. Advice from half of the facts can be wrong.
func (f Finding) withoutAdvice() Finding {
	f.Next = checkAgain
	f.Action = ""
	f.Command = ""
	f.caution = ""
	return f
}
