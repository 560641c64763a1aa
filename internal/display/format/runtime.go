package format

import (
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/history"
)

// The run time in lists of jobs. It is not always the time from StartedAt to FinishedAt: a job can be cancelled or
// marked long after its last run.

// RunTime returns how long the last run of a job took. It returns "" if the job is running or has never run, or if the
// end of that run is unknown.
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
		// These entries can be written long after the run has ended, or cover only one step.
		inexact := history.Outcome(a.Outcome) == history.Crashed || history.Outcome(a.Outcome) == history.Cancelled || history.Outcome(a.Outcome) == history.Tried
		if a.Run == j.Runs && !a.StartedAt.IsZero() && !inexact {
			return took(a.StartedAt, a.EndedAt)
		}
	}
	return ""
}

// RunTime is Style.RunTime for pages.
func RunTime(j *rebase.Job) string { return Style{Age: Took}.RunTime(j) }
