package health

import (
	"slices"
	"strings"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
)

// A flood makes jobs late only after minutes. Until then, it is a fact that does not change the verdict.

// backlogs returns the tasks that have thousands of ready jobs, but none of the other findings.
func (st *state) backlogs(others []Finding) (list []Finding) {
	for _, t := range st.Tasks {
		ofTask := func(f Finding) bool { return f.Task == t.Task }
		if t.Ready < rebase.StatsCap || slices.ContainsFunc(others, ofTask) || st.lateLevel(t) != OK || len(list) == shown {
			continue
		}
		f := Finding{Task: t.Task, Status: rebase.StatusPending, Level: OK, Next: checkAgain,
			Text: t.Task + " has a backlog: ", Strong: waiting(t), Rest: strings.TrimSpace(". " + format.Trend(&t.TaskStats))}
		st.explainWait(&f, st.lateJob(t))
		f.Kind = KindBacklog
		f.Short = t.Task + " has a backlog"
		f.Next = "No job is late yet. " + f.Next
		list = append(list, f)
	}
	return list
}
