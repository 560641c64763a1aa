package action

import (
	"context"
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// An operator decides on the state that a page or a question has shown. These functions report whether a colleague, a
// worker or the clock has changed that state since. All times are those of the database.

// ChangedSince returns those of the jobs that the action must leave, because they have changed after a time. It does not
// return deleted jobs, because the action reports them.
func (a *Action) ChangedSince(ctx context.Context, q *rebase.Queue, ids []int64, t time.Time) (listing.IDSet, error) {
	changed := listing.IDSet{}
	for j, err := range selection.Jobs(ctx, q, rebase.Filter{IDs: rebase.IDs(ids...)}, listing.View{}) {
		if err != nil {
			return nil, err
		}
		moved := j.UpdatedAt.After(t) && !a.outlastsRuns(j, t)
		if moved || endedOrOperatedSince(j, t) {
			changed.Add(j.ID)
		}
	}
	return changed, nil
}

// outlastsRuns reports whether an action still applies after further runs of the job. A job that polls, or that fails in
// quick succession, changes its status faster than an operator can confirm, and the operator must be able to repair it.
func (a *Action) outlastsRuns(j *rebase.Job, shown time.Time) bool {
	switch a {
	case Cancel:
		return true
	case Mark, Edit:
		return j.FinishedAt == nil && !hadEnded(j, shown)
	}
	return false
}

// hadEnded reports whether the job's last run before a time has ended it. A retry leaves no entry in the history.
func hadEnded(j *rebase.Job, t time.Time) bool {
	for _, a := range slices.Backward(j.History) {
		if !a.EndedAt.After(t) && history.Outcome(a.Outcome) != history.Edited {
			return isEnd(j, a)
		}
	}
	return false
}

// isEnd reports whether an entry of the history has ended the job.
func isEnd(j *rebase.Job, a rebase.Attempt) bool {
	switch history.Outcome(a.Outcome) {
	case history.Marked, history.Cancelled, history.Succeeded, history.Dead:
		return true
	case history.Failed:
		return a.Attempt >= j.MaxAttempts
	}
	return false
}

// endedOrOperatedSince reports whether the history has an end of the job, or an operation, after a time.
func endedOrOperatedSince(j *rebase.Job, t time.Time) bool {
	return slices.ContainsFunc(j.History, func(a rebase.Attempt) bool {
		operated := history.Outcome(a.Outcome) == history.Edited || history.Outcome(a.Outcome) == history.Restarted
		return a.EndedAt.After(t) && (operated || isEnd(j, a))
	})
}

// Decided completes the sentence "The wait …" if the job's open wait for a signal can no longer receive it, although the
// job has not continued yet. The job would keep such a signal for its next wait. Otherwise Decided returns "".
func Decided(x *rebase.Explanation, signal string) string {
	for _, s := range x.Steps {
		if x.Job.FinishedAt != nil || s.State != rebase.StepOpen || !takes(s, signal) {
			continue
		}
		switch {
		case !s.Deadline.IsZero() && !s.Deadline.After(x.At):
			return "has reached its deadline"
		case slices.ContainsFunc(x.Signals, func(sent rebase.StepInfo) bool { return takes(s, sent.Name) }):
			return "has already got a signal"
		case len(s.Children) > 0 && !x.Job.RunAt.After(x.At):
			return "may have been ended by a child"
		}
	}
	return ""
}

// takes reports whether s is a wait that a signal ends.
func takes(s rebase.StepInfo, signal string) bool {
	byName := s.Kind == rebase.KindAwait || s.Kind == rebase.KindSleep
	return byName && s.Name == signal || slices.Contains(s.Signals, signal)
}

// AnsweredSince reports whether the job has got the signal after a time, or a wait for it has ended. No column has the
// end of a wait, so the job's next step or change takes its place.
func AnsweredSince(x *rebase.Explanation, signal string, t time.Time) bool {
	if slices.ContainsFunc(x.Signals, func(s rebase.StepInfo) bool { return s.Name == signal && s.At.After(t) }) {
		return true
	}
	next := x.Job.UpdatedAt
	for _, s := range slices.Backward(x.Steps) {
		if takes(s, signal) && s.State != rebase.StepOpen {
			return next.After(t)
		}
		next = s.At
	}
	return false
}
