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
		reported := slices.ContainsFunc(others, func(f Finding) bool { return f.Task == t.Task })
		if t.Ready < rebase.StatsCap || reported || st.lateLevel(t) != OK {
			continue
		}
		list = append(list, Finding{Kind: KindBacklog, Level: OK, Short: t.Task + " has a backlog", Task: t.Task, Status: rebase.StatusPending,
			Text: t.Task + " has a backlog: ", Strong: waiting(t), Rest: strings.TrimSpace(". " + format.Trend(&t.TaskStats)),
			Next: "No job is late yet. If the backlog must end sooner, give the task more slots."})
	}
	return list
}
