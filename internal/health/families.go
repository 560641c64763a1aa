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

// amongRelatives returns the finding with the advice that fits the families of its jobs.
func (st *state) amongRelatives(f Finding) Finding {
	ids := f.redriven
	if f.Action == RetryJob {
		ids = []int64{f.Job}
	}
	if len(ids) == 0 || st.err != nil {
		return f
	}
	var families action.Families
	families.Outlook, st.err = family.Examine(st.ctx, st.reader.Pool, ids, examinedJobs)
	if st.err != nil {
		return f.withoutAdvice()
	}
	var texts []string
	for _, note := range families.Notes() {
		texts = append(texts, note.Text)
		f.Steps = append(f.Steps, note.Steps...)
	}
	if texts == nil {
		return f
	}
	if partial := families.Partial || f.sampled; partial && len(families.Repair.Tasks) == 0 {
		texts = append(texts, "Only some of the jobs were checked, so check again afterwards.")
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

// repairOnce removes the steps that earlier findings have, because a parent and its child both name the repair of their
// family, and an operator takes the steps from the top. A finding with a new step keeps its redrives, which complete it.
func repairOnce(list []Finding) {
	named := map[action.Step]bool{}
	for i := range list {
		f := &list[i]
		all := f.Steps
		f.Steps = nil
		if slices.ContainsFunc(all, func(s action.Step) bool { return !named[s] }) {
			f.Steps = slices.DeleteFunc(slices.Clone(all), func(s action.Step) bool { return s.Forgets && named[s] })
		}
		switch {
		case len(f.Steps) == len(all):
		case len(f.Steps) == 0:
			f.Next += " An earlier finding of the verdict has the repair."
			f.Action = ""
		default:
			f.Next += " Begin with the repairs in the earlier findings of the verdict."
		}
		for _, s := range all {
			named[s] = true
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
