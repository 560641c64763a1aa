package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
)

// Notices about tasks for which no worker is alive. A task with StartWithin needs none until its jobs are late.

func (st *state) unservedCause(task string) string {
	if len(st.Workers) == 0 {
		return string(KindNoWorker)
	}
	return "unserved " + task
}

// expected reports whether the absence of workers is deliberate.
func expected(t TaskStats) bool { return t.Paused || max(t.Late, t.Missed) < t.StartWithin }

func allWaiting(t TaskStats) string {
	if t.Ready+t.Parked == 0 && t.Expired > 0 {
		return "no job waits now"
	}
	return pendingWait(t.ReadyJobs().Plus(t.ParkedJobs()))
}

// unserved returns the tasks whose waiting jobs no worker runs, the one with the most jobs first.
func (st *state) unserved() (list []Finding) {
	tasks := slices.DeleteFunc(slices.Clone(st.Tasks), func(t TaskStats) bool {
		return t.Workers > 0 || t.Behind == 0 || t.Ready+t.Parked+t.Expired == 0 || expected(t)
	})
	slices.SortStableFunc(tasks, func(x, y TaskStats) int { return cmp.Compare(y.Late, x.Late) })
	if len(st.Workers) == 0 {
		return st.deserted(tasks)
	}
	slices.SortStableFunc(tasks, func(x, y TaskStats) int { return cmp.Compare(y.Ready+y.Parked, x.Ready+x.Parked) })
	for _, t := range tasks {
		f := Finding{
			Kind: KindUnserved, Short: "no worker serves " + t.Task, Task: t.Task, Status: rebase.StatusPending, cause: st.unservedCause(t.Task),
			Text: fmt.Sprintf("No live worker serves task “%s”: ", t.Task), Strong: allWaiting(t), Rest: waited(t, t.Late) + ".",
			Next: "Start a worker that has a handler for it. If the name is mistyped, register the handler under both names.",
		}
		if len(t.Topics) > 0 {
			f.Topic = t.Topics[0]
			f.Action = Unsubscribe
			f.Rest += fmt.Sprintf(" The task subscribes to topic “%s”, so new jobs arrive.", f.Topic)
			f.Next = "Start a worker that has a handler for it. If the service of the task has been retired, unsubscribe the task and cancel its jobs." + cancelEffects
		}
		list = append(list, f)
	}
	return list
}

// deserted names the most urgent work that waits while no worker is alive. Jobs that a dead worker holds also wait,
// until a worker takes them back.
func (st *state) deserted(due []TaskStats) []Finding {
	f := Finding{Kind: KindNoWorker, Short: "no worker is alive", Text: "No worker is alive: ", Rest: ".", cause: string(KindNoWorker),
		Next: "Check the processes that run workers: have they ended, or can they not reach the database? If a timer starts them, set StartWithin."}
	var held, later, schedules int
	var missed time.Duration
	for _, t := range st.Tasks {
		held += t.Running + t.ClaimedAhead
		if expected(t) {
			continue
		}
		later += t.Scheduled - t.Parked
		if t.Missed > 0 && t.MissedJob == 0 {
			schedules++
			missed = max(missed, t.Missed)
			f.Schedule = t.MissedSchedule
		}
	}
	switch {
	case len(due) == 1:
		f.Task = due[0].Task
		f.Status = rebase.StatusPending
		f.Strong = allWaiting(due[0]) + waited(due[0], due[0].Late)
	case len(due) > 1:
		f.Status = rebase.StatusPending
		f.Strong = fmt.Sprintf("jobs of %d tasks wait", len(due)) + waited(due[0], due[0].Late)
	case held > 0:
		f.Strong = format.Either(held, "job is", "jobs are") + " held by workers that have gone silent"
	case schedules > 0:
		f.Strong = "schedules of " + format.Plural(schedules, "task") + " are late, by up to " + format.Age(missed)
	case later > 0:
		f.Status = rebase.StatusPending
		f.Strong = format.Either(later, "job is", "jobs are") + " due later"
	default:
		return nil
	}
	return []Finding{f}
}
