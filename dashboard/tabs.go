package dashboard

import (
	"cmp"
	"context"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/health"
)

// The tabs of the screen "jobs". Those that Stats counts have a number, unless the filter has more than a task.

type tab struct {
	Name, Link string
	Count      string // "" if it is unknown
	Current    bool
}

func (v *view) tabs() (list []tab) {
	add := func(status rebase.Status, state string) {
		changes := []string{"status", string(status), "state", state, "cursor", "", "did", ""}
		if status != rebase.StatusPending {
			changes = append(changes, "waits", "", "signal", "", "unreceived", "")
		}
		list = append(list, tab{
			Name: cmp.Or(state, string(status), "all"), Link: v.Self(changes...),
			Current: v.Query.Get("status") == string(status) && v.Query.Get("state") == state,
		})
	}
	add("", "")
	add(rebase.StatusPending, "")
	for _, state := range selection.States {
		add(rebase.StatusPending, state)
	}
	for _, status := range []rebase.Status{rebase.StatusRunning, rebase.StatusFailed, rebase.StatusSucceeded, rebase.StatusCancelled} {
		add(status, "")
	}
	return list
}

// total returns the numbers of the jobs of a task or, if it is "", of all tasks. Running includes the jobs that were
// claimed ahead.
func total(tasks []rebase.TaskStats, task string) (sum rebase.TaskStats) {
	for _, t := range tasks {
		if task == "" || t.Task == task {
			sum.Ready += t.Ready
			sum.Retrying += t.Retrying
			sum.Scheduled += t.Scheduled
			sum.Running += t.Running + t.ClaimedAhead
			sum.DeadLetters += t.DeadLetters
			sum.Capped = sum.Capped || t.Capped
		}
	}
	return sum
}

// countTabs counts the jobs of a task or, if it is "", of all tasks.
func (v *view) countTabs(ctx context.Context, tabs []tab, task string) error {
	s, err := v.Queue.Stats(ctx)
	if err != nil {
		return err
	}
	sum := total(s.Tasks, task)
	if sum.Capped && task != "" { // the page of the task counts further
		row, err := health.Task(ctx, &v.Reader, s, task)
		if err != nil {
			return err
		}
		sum.Ready = row.Ready
		sum.Scheduled = row.Scheduled
		sum.Capped = row.Capped
	}
	amount := format.AtLeast
	counts := map[string]string{
		"ready": amount(sum.Ready, sum.Capped), "retrying": amount(sum.Retrying, sum.Capped), "scheduled": amount(sum.Scheduled, sum.Capped),
		"running": amount(sum.Running, false), "failed": amount(sum.DeadLetters, s.DeadLetters >= rebase.StatsCap),
	}
	for i := range tabs {
		tabs[i].Count = counts[tabs[i].Name]
	}
	return nil
}
