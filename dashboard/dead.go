package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/selection"
)

// The screen "dead" groups the dead letters by their errors. An operator fixes a cause, redrives ten jobs, sees how
// they did, and then redrives the rest. The ids of the ten are in the address, so nothing is stored.

type deadPage struct {
	Heading string
	Groups  [][]*selection.Group // the groups of each task
	Counted bool                 // there are more dead letters than the groups contain
	Risky   bool                 // a redrive may harm the parents or children of the jobs
	Tried   *tried
}

// All returns the query that selects all dead letters of a task.
func (*deadPage) All(task string) string {
	return url.Values{"status": {string(rebase.StatusFailed)}, "task": {task}}.Encode()
}

func (v *view) dead(ctx context.Context) (page, error) {
	task := v.Query.Get("task")
	list, err := v.Groups(ctx, task, time.Time{})
	if err != nil {
		return page{}, err
	}
	p := new(deadPage)
	total, largest := 0, 0
	byError := map[string]int{} // several tasks can have the same error
	for _, g := range list {
		if n := len(p.Groups); n == 0 || p.Groups[n-1][0].Task != g.Task {
			p.Groups = append(p.Groups, nil)
		}
		p.Groups[len(p.Groups)-1] = append(p.Groups[len(p.Groups)-1], g)
		byError[g.Text] += g.Count
		total += g.Count
		largest = max(largest, byError[g.Text])
	}
	p.Counted = total >= selection.MaxGrouped
	p.Tried, err = v.tried(ctx)
	if err != nil {
		return page{}, err
	}
	p.Risky = v.Operator != "" && v.harmsFamilies(ctx, list)
	shown := v.countDead(ctx, task, total)
	p.Heading = v.deadHeading(task, shown, total, largest, len(byError))
	return page{file: "dead.html", Title: format.Plural(shown, "dead letter"), Data: p}, nil
}

// harmsFamilies reports whether a redrive of the groups may harm a family. It also reports true if it could not check that.
// The page refreshes itself, so it examines only the newest jobs of its groups. The preview examines all.
func (v *view) harmsFamilies(ctx context.Context, groups []*selection.Group) bool {
	const ofEachGroup, inAll = 5, 50
	var ids []int64
	for _, g := range groups {
		ids = append(ids, g.IDs[:min(len(g.IDs), ofEachGroup)]...)
	}
	f := v.familiesOf(ctx, ids[:min(len(ids), inAll)])
	return f.Harms() || len(f.Warnings()) > 0
}

// countDead formats the number of the dead letters of a task or, if it is "", of all tasks. The groups contain grouped
// of them. It calls Stats only if the page's own counts have reached their limits, and returns a minimum if that fails.
func (v *view) countDead(ctx context.Context, task string, grouped int) string {
	n, limit := grouped, selection.MaxGrouped
	if task == "" {
		n, limit = v.Dead, rebase.StatsCap
	}
	if n >= limit {
		if s, err := v.Queue.Stats(ctx); err == nil && total(s, task).dead.N >= n {
			return total(s, task).dead.String()
		}
	}
	return format.Capped(n, limit)
}

// deadHeading summarizes the groups. total is the number of jobs in them, and largest that of the most frequent error.
func (v *view) deadHeading(task, shown string, total, largest, different int) string {
	of := ""
	if task != "" {
		of = " of " + task
	}
	many := fmt.Sprintf("%s jobs%s have failed for good", shown, of)
	switch {
	case total == 0:
		return "No job" + of + " has failed for good"
	case total == 1:
		return "1 job" + of + " has failed for good"
	case !v.Texts():
		return many
	case different == 1:
		return many + " with the same error"
	case largest*2 > total:
		return many + ", most of them with the same error"
	}
	return fmt.Sprintf("%s with %d different errors", many, different)
}

// tried reports on the jobs that were redriven first.
type tried struct {
	Text string
	Open bool   // some have not ended yet
	Bad  bool   // some have failed again
	Of   string // selects the others
}

func (v *view) tried(ctx context.Context) (*tried, error) {
	f, err := v.Filter(url.Values{"id": v.Query["tried"]})
	if err != nil || len(f.IDs.Slice()) == 0 {
		return nil, err
	}
	n, err := v.Queue.Count(ctx, f.Filter)
	if err != nil {
		return nil, err
	}
	t := &tried{Of: v.Query.Get("of"), Bad: n[rebase.StatusFailed] > 0, Open: n[rebase.StatusPending]+n[rebase.StatusRunning] > 0}
	var parts []string
	for _, s := range []struct {
		status    rebase.Status
		one, many string
	}{
		{rebase.StatusSucceeded, "has succeeded", "have succeeded"}, {rebase.StatusFailed, "has failed again", "have failed again"},
		{rebase.StatusRunning, "is running", "are running"}, {rebase.StatusPending, "waits", "wait"}, {rebase.StatusCancelled, "was cancelled", "were cancelled"},
	} {
		if n[s.status] > 0 {
			parts = append(parts, format.Either(n[s.status], s.one, s.many))
		}
	}
	t.Text = fmt.Sprintf("Of the %s that were redriven, %s.", format.Plural(len(f.IDs.Slice()), "job"), cmp.Or(strings.Join(parts, ", "), "none exists any more"))
	return t, nil
}
