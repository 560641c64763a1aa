package dashboard

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strings"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// The screen "waiting" shows what the jobs that are not due wait for: their number by kind and by signal, and the
// longest sequences. Each number leads to its jobs. The screen "task" has the same tables for one task.

type waitingPage struct{ Waiting *waiting }

// A waiting is a summary of waiting jobs, for templates.
type waiting struct {
	*selection.Waiting
	Task string // "" for all tasks
}

func (v *view) waiting(ctx context.Context) (page, error) {
	s, err := v.Queue.Stats(ctx)
	if err != nil {
		return page{}, err
	}
	w, err := v.summarize(ctx, s, "")
	if err != nil {
		return page{}, err
	}
	return page{file: "waiting.html", Title: w.heading(), Data: waitingPage{w}}, nil
}

func (v *view) summarize(ctx context.Context, s *rebase.Stats, task string) (*waiting, error) {
	w, err := v.Waiting(ctx, s, task)
	if err != nil {
		return nil, err
	}
	v.waits = w.Waits
	return &waiting{w, task}, nil
}

func (w *waiting) heading() string {
	total := w.Total()
	if total == 0 {
		return "No job waits for a time, a signal or another job"
	}
	most := slices.MaxFunc(w.ByKind(), func(x, y kindCount) int { return cmp.Compare(x.Jobs, y.Jobs) })
	switch {
	case total == 1:
		return "1 job waits for " + strings.Replace(most.Words, "their", "its", 1)
	case most.Jobs == total && !w.Capped:
		return w.Amount(total) + " jobs wait for " + most.Words
	}
	return w.Amount(total) + " jobs wait, " + w.Amount(most.Jobs) + " of them for " + most.Words
}

// A kindCount counts the jobs that wait for the same kind of thing.
type kindCount struct {
	Kind, Words string
	Jobs        int
}

// ByKind returns all kinds.
func (w *waiting) ByKind() []kindCount { return kindCounts(w.Kinds) }

// Kinds returns the choices of a filter.
func (*view) Kinds() []kindCount { return kindCounts(nil) }

func kindCounts(jobs map[string]int) (list []kindCount) {
	for _, kind := range listing.Kinds {
		list = append(list, kindCount{kind, format.Waited[kind], jobs[kind]})
	}
	return list
}

// Amount formats a count, which can be a lower bound.
func (w *waiting) Amount(n int) string { return format.AtLeast(n, w.Capped) }

// Link returns the address of the pending jobs of a task, or of all tasks. conditions contains names and values.
func (*waiting) Link(task string, conditions ...string) string {
	q := url.Values{"status": {string(rebase.StatusPending)}, "task": {task}}
	for i := 0; i+1 < len(conditions); i += 2 {
		q.Set(conditions[i], conditions[i+1])
	}
	return selection.Link("jobs", selection.Of(q))
}

// readWaits reads what the jobs of a list wait for.
func (v *view) readWaits(ctx context.Context, jobs []*rebase.Job) {
	v.waits = map[int64]listing.Wait{}
	v.optional(ctx, "what the jobs wait for", v.Waits(ctx, jobs, v.waits))
}

// When returns the most important time of a job, or what it waits for.
func (v *view) When(j *rebase.Job) format.Moment { return format.When(v.Now, j, v.waits[j.ID]) }

// Unreceived returns the warning for a job that was sent a signal that it does not await, or "".
func (v *view) Unreceived(j *rebase.Job) string { return format.Page.Unreceived(v.waits[j.ID]) }
