package format

import (
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/history"
)

// The run time in lists of jobs. It is not always the time from StartedAt to FinishedAt: a job can be cancelled or
// marked long after its last run.

// RunTime returns how long the last run of a job took. It returns "" if the job is running, has never run, or lost its
// worker at an unknown time.
func (s Style) RunTime(j *rebase.Job) string {
	took := func(start, end time.Time) string { return s.Age(max(end.Sub(start), 0)) }
	unrecorded := SucceededByRunning(j) || len(j.History) == 0
	switch {
	case j.Status == rebase.StatusRunning:
		return ""
	case unrecorded && j.StartedAt != nil && j.FinishedAt != nil:
		return took(*j.StartedAt, *j.FinishedAt)
	}
	for _, a := range slices.Backward(j.History) {
		if a.Outcome == history.Crashed {
			break
		}
		if !a.StartedAt.IsZero() {
			return took(a.StartedAt, a.EndedAt)
		}
	}
	return ""
}

// RunTime is Style.RunTime for pages.
func RunTime(j *rebase.Job) string { return Style{Age: Took}.RunTime(j) }
