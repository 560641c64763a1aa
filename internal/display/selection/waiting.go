package selection

import (
	"context"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// What jobs wait for, as a user may see it. All users see the names of signals, and Redact can hide those of sequences.

// Waits adds the waits of the jobs to a map, by id. It leaves out jobs that can only wait for their RunAt.
func (r *Reader) Waits(ctx context.Context, jobs []*rebase.Job, into map[int64]listing.Wait) error {
	var ids []int64
	for _, j := range jobs {
		onlyDelayed := j.Runs == 0 && j.Attempts == 0 && !j.Parked()
		if j.Status == rebase.StatusPending && !onlyDelayed {
			ids = append(ids, j.ID)
		}
	}
	return listing.Waits(ctx, r.Pool, ids, into)
}

// Waiting is a summary of waiting jobs, with the first job of each of its sequences.
type Waiting struct {
	*listing.Summary
	Longest []Sequence
	Waits   map[int64]listing.Wait // of these first jobs
}

// A Sequence is a sequence in which jobs wait.
type Sequence struct {
	Name   string
	Whole  bool // the name is not redacted
	First  *rebase.Job
	Behind int // at most listing.MaxBehind
}

// Waiting summarizes the waiting jobs of a task or, if it is "", of all tasks in s.
func (r *Reader) Waiting(ctx context.Context, s *rebase.Stats, task string) (*Waiting, error) {
	var tasks []string
	for _, t := range s.Tasks {
		selected := task == "" || t.Task == task
		mayWait := t.Scheduled > 0 || t.Capped
		if selected && mayWait {
			tasks = append(tasks, t.Task)
		}
	}
	summary, err := listing.Summarize(ctx, r.Pool, tasks)
	if err != nil {
		return nil, err
	}
	w := &Waiting{Summary: summary, Waits: map[int64]listing.Wait{}}
	var ids []int64
	for _, s := range w.Sequences {
		ids = append(ids, s.First)
	}
	first, err := r.byID(ctx, ids, listing.WholePayloads) // the command line prints them in JSON
	if err != nil {
		return nil, err
	}
	for _, s := range w.Sequences {
		j := first[s.First]
		if j == nil || s.Behind == 0 {
			continue
		}
		w.Longest = append(w.Longest, Sequence{Name: j.Sequence, Whole: j.Sequence == s.Name, First: j, Behind: s.Behind})
	}
	return w, listing.Waits(ctx, r.Pool, ids, w.Waits)
}
