package health

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/format"
	"github.com/rebasejobs/rebase/internal/selection"
	"github.com/rebasejobs/rebase/webhook"
)

// Jobs that fail, and jobs that the database does not let start.

// rejected returns due jobs whose claims the database rejects, one for each task. The entry for a whole task is its first.
func (st *state) rejected(context.Context) (list []Finding, _ error) {
	for _, s := range slices.CompactFunc(slices.Clone(st.SetAside), func(x, y rebase.SetAsideJob) bool { return x.Task == y.Task }) {
		f := Finding{Kind: KindRejected, Level: Act, Short: "the database rejects jobs of " + s.Task, Task: s.Task, Job: s.ID, Status: rebase.StatusPending,
			Text: fmt.Sprintf("The database does not let job %d of %s start", s.ID, s.Task), Rest: ".",
			Next: "A constraint, an index or a trigger that was added to rebase.jobs is the cause. Correct or drop it."}
		if s.ID == 0 {
			f.Text = "The database does not let any job of " + s.Task + " start"
		}
		if text := st.reader.Rejection(s.Error); text != selection.Hidden {
			f.Text += ": "
			f.Strong = format.Short(300, text)
			f.Rest = ""
		}
		list = append(list, f)
		st.explained[s.Task] = true
	}
	return first(list), nil
}

// deadLetters returns the tasks of which jobs failed for good within the last hour, those with the most jobs first.
func (st *state) deadLetters(ctx context.Context) (list []Finding, _ error) {
	groups, err := st.reader.Groups(ctx, "", st.At.Add(-time.Hour))
	byTask := map[string][]*selection.Group{}
	for _, g := range groups {
		byTask[g.Task] = append(byTask[g.Task], g)
	}
	for _, task := range slices.Sorted(maps.Keys(byTask)) {
		all := sum(byTask[task])
		jobs := format.Plural(format.Capped(all.Count, selection.MaxGrouped), "job")
		f := Finding{
			Kind: KindDeadLetters, Level: Act, Short: jobs + " of " + task + " failed", Task: task, Lane: all.Lane, Status: rebase.StatusFailed, Action: Redrive,
			Text: task + ": ", Strong: jobs + " failed for good", Rest: errorsOf(byTask[task]) + ". " + st.period(all),
			Next: "Fix the cause, and redrive them.", Bars: bars(all.Minutes), Since: st.At.Add(-time.Hour), harm: int64(all.Count),
		}
		if all.Lane != "" {
			f.Text = st.lane(task, all.Lane).quoted() + " of " + f.Text
		}
		list = append(list, f.ofEndpoint())
	}
	return worst(list), err
}

// sum returns a group that describes the jobs of all groups.
func sum(groups []*selection.Group) selection.Group {
	all := selection.Group{Lane: groups[0].Lane, Oldest: groups[0].Oldest}
	for _, g := range groups {
		all.Count += g.Count
		all.Minutes = append(all.Minutes, g.Minutes...)
		if g.Lane != all.Lane {
			all.Lane = ""
		}
		if g.Oldest.Before(all.Oldest) {
			all.Oldest = g.Oldest
		}
		if g.Newest.After(all.Newest) {
			all.Newest = g.Newest
		}
	}
	return all
}

// errorsOf names the most frequent error of a task's groups, as the end of a sentence.
func errorsOf(groups []*selection.Group) string {
	switch g := groups[0]; {
	case g.Text == "" || len(groups) == 1:
		return with(g.Text)
	case 2*g.Count > sum(groups).Count:
		return ", most of them" + with(g.Text)
	default:
		return fmt.Sprintf(" with %s different errors, %s of them%s", format.Number(len(groups)), format.Number(g.Count), with(g.Text))
	}
}

// period describes when jobs failed.
func (st *state) period(g selection.Group) string {
	if st.At.Sub(g.Oldest) < time.Minute {
		return "That was within the last minute."
	}
	if g.Newest.Sub(g.Oldest) < time.Minute {
		return "That was " + st.age(g.Newest) + " ago."
	}
	return fmt.Sprintf("The first failed %s ago, and the last %s ago.", st.age(g.Oldest), st.age(g.Newest))
}

// bars returns a chart of failures from their ages in minutes. Each bar covers two minutes.
func bars(minutes []int32) (list []bar) {
	var n [30]int
	for _, m := range minutes {
		n[min(max(29-int(m)/2, 0), 29)]++
	}
	for i, count := range n {
		if count > 0 {
			height := max(20*count/slices.Max(n[:]), 2)
			list = append(list, bar{X: i, Y: 20 - height, Height: height})
		}
	}
	return list
}

// many is the number of retries that are worth a line. In a healthy queue, most waiting jobs can be retries, because
// others start immediately.
const many = 100

// retries returns the tasks whose waiting jobs have mostly failed, for example because a service does not answer. Webhooks are
// checked for each endpoint.
func (st *state) retries(ctx context.Context) (list []Finding, _ error) {
	tasks := slices.DeleteFunc(slices.Clone(st.Tasks), func(t rebase.TaskStats) bool {
		counted := -t.Parked // with Retrying; recount has changed Ready and Scheduled
		for _, n := range t.Attempts {
			counted += n
		}
		return t.Retrying < many || 2*t.Retrying <= counted || t.Paused || t.Task == webhook.Task
	})
	slices.SortStableFunc(tasks, func(x, y rebase.TaskStats) int { return cmp.Compare(y.Retrying, x.Retrying) })
	for _, t := range first(tasks) {
		groups, err := st.reader.Retries(ctx, t.Task)
		if err != nil {
			return list, err
		}
		if len(groups) == 0 || 2*sum(groups).Count < many { // Stats also counts jobs that have failed once, and now sleep or wait
			continue
		}
		f := Finding{
			Kind: KindRetries, Level: Watch, Short: "most jobs of " + t.Task + " have failed and run again", Task: t.Task, Status: rebase.StatusPending, Action: PauseTask,
			Text: t.Task + ": ", Strong: TaskRow{TaskStats: t}.Amount(t.Retrying) + " waiting jobs have failed", Rest: " and will run again.",
			Next: "If a service does not answer, pause the task until it does: a paused job uses no attempt.",
		}
		if text := errorsOf(groups); text != "" {
			f.Rest += " They failed" + text + "."
		}
		f.Lane = sum(groups).Lane
		if f.Lane != "" {
			if isPaused(t, f.Lane) {
				continue
			}
			f.Text = st.lane(t.Task, f.Lane).quoted() + " of " + f.Text
			f.Action = PauseLane
			f.Next = "If a service does not answer, pause the lane until it does: a paused job uses no attempt."
		}
		list = append(list, f)
	}
	return list, nil
}

func isPaused(t rebase.TaskStats, lane string) bool {
	return slices.ContainsFunc(t.Limits, func(l rebase.Limits) bool { return l.Paused && l.Lane == lane })
}
