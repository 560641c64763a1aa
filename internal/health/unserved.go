package health

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/format"
)

// Jobs and schedules for which no worker is alive.

// unserved returns the tasks whose due jobs no worker runs, and the schedules that no worker fires.
func (st *state) unserved(ctx context.Context) ([]Finding, error) {
	late, err := st.late(ctx)
	if len(st.Workers) == 0 {
		return st.deserted(late), err
	}
	var list []Finding
	for _, task := range st.Unserved() {
		t := st.task(task)
		if t.Paused {
			continue
		}
		f := Finding{
			Kind: KindUnserved, Level: actIf(t.OldestReady >= patient), Short: "no worker serves " + task, Task: task, Status: rebase.StatusPending, harm: int64(t.OldestReady),
			Text: fmt.Sprintf("No live worker serves task “%s”: ", task), Strong: waiting(t), Rest: fmt.Sprintf(", the oldest for %s.", format.Age(t.OldestReady)),
			Next: "Start a worker that has a handler for it.",
		}
		if len(t.Topics) > 0 {
			f.subscribes(t)
		} else if name := st.similar(task); name != "" {
			f.Next = fmt.Sprintf("Workers serve a task “%s”. Is the name mistyped where these jobs are made?", name)
		}
		list = append(list, f)
	}
	return slices.Concat(worst(list), st.unfired(late)), err
}

// subscribes adds the topics of a task without workers. They continue to make jobs after its service has been retired.
func (f *Finding) subscribes(t rebase.TaskStats) {
	f.Topic = t.Topics[0]
	f.Action = Unsubscribe
	f.Rest += fmt.Sprintf(" The task subscribes to topic “%s”", f.Topic)
	if n := len(t.Topics) - 1; n > 0 {
		f.Rest += " and " + format.Plural(n, "other topic")
	}
	f.Rest += ", so new jobs arrive."
	f.Next += " If the service of the task has been retired, unsubscribe the task and cancel its jobs."
}

// deserted returns what waits for a worker if none is alive. Jobs that a dead worker holds also wait, until a worker takes them back.
func (st *state) deserted(late late) []Finding {
	f := Finding{Kind: KindNoWorker, Short: "no worker is alive", Text: "No worker is alive: ",
		Next: "Check the processes that run workers: have they ended, or can they not reach the database?"}
	var due []rebase.TaskStats
	held := 0
	later := 0
	var oldest time.Duration
	for _, t := range st.Tasks {
		held += t.Running + t.ClaimedAhead
		if t.Paused {
			continue
		}
		later += t.Scheduled
		if t.Ready > 0 || t.OldestReady > 0 {
			due = append(due, t)
			oldest = max(oldest, t.OldestReady)
		}
	}
	var facts []string
	if len(due) == 1 {
		f.Task = due[0].Task
		facts = []string{waiting(due[0]) + ", the oldest for " + format.Age(oldest)}
	} else if len(due) > 1 {
		facts = []string{fmt.Sprintf("jobs of %d tasks wait, the oldest for %s", len(due), format.Age(oldest))}
	}
	if held > 0 {
		facts = append(facts, isAre(held, "job")+" held by workers that have gone silent")
	}
	if late.N > 0 {
		f.Schedule = late.First
		facts = append(facts, isAre(late.N, "schedule")+" late, by up to "+st.age(late.Since))
	}
	if len(due) > 0 || len(facts) == 0 {
		f.Status = rebase.StatusPending
	}
	if later > 0 {
		facts = append(facts, isAre(later, "job")+" due later")
	}
	if len(facts) == 0 {
		return nil
	}
	f.Level = actIf(oldest >= patient || held > 0 || late.N > 0)
	f.Strong = facts[0]
	f.Rest = strings.TrimPrefix(strings.Join(facts, "; "), facts[0]) + "."
	if len(due) == 1 && len(due[0].Topics) > 0 {
		f.subscribes(due[0])
	}
	return []Finding{f}
}

// similar returns a served task whose name differs by one or two letters.
func (st *state) similar(name string) string {
	for served := range st.served {
		if served != name && min(len(name), len(served)) > 3 && distance(name, served) <= 2 {
			return served
		}
	}
	return ""
}

// distance returns the number of bytes to insert, delete or replace between two names.
func distance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		corner := row[0]
		row[0] = i + 1
		for j := range len(b) {
			change := corner
			if a[i] != b[j] {
				change++
			}
			corner = row[j+1]
			row[j+1] = min(change, corner+1, row[j]+1)
		}
	}
	return row[len(b)]
}
