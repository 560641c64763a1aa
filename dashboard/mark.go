package dashboard

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// The action that marks a job as succeeded. It interrupts a running job only if its question has announced that.

func (v *view) askMark(ctx context.Context) (question, error) {
	q, j, err := v.aboutJob(ctx, action.Mark, "Mark job %d of %s as succeeded?", "Mark as succeeded")
	if err != nil {
		return q, err
	}
	q.Reason = true
	q.Effects = []string{"The job ends without running. Do this if you have done its work by hand."}
	if j.Status == rebase.StatusRunning {
		q.Button = "Interrupt and mark as succeeded"
		q.Action += "&force=1"
		q.Effects = []string{
			"The job is running. The context of its handler ends, and the job does not run again. Do this if you have done its work by hand.",
			handlerMayContinue + " Other jobs do not wait until it has returned.",
		}
	}
	if j.WaitsForChildren() {
		q.Effects = append(q.Effects, "Its children do not end with it.")
	}
	q.Others, _ = v.effects(ctx, listing.Mark, j.ID)
	return q, nil
}

// markState also counts a signal as a change. Further runs alone are none; see action.ChangedSince.
func (v *view) markState(ctx context.Context) (state, error) {
	s, x, err := v.explainedState(ctx, action.Mark)
	if err != nil {
		return s, err
	}
	s.changed = slices.ContainsFunc(x.Signals, func(sent rebase.StepInfo) bool { return sent.At.After(v.shown) })
	for i := 1; i < len(x.Steps); i++ { // no column has the end of a wait
		s.changed = s.changed || x.Steps[i-1].State == rebase.StepReceived && x.Steps[i].At.After(v.shown)
	}
	return s, nil
}

func (v *view) mark(ctx context.Context) (effect, error) {
	id := v.jobID()
	var restarted bool
	var err error
	if v.Query.Has("force") {
		restarted, err = action.ForceMark(ctx, v.Queue, id, v.reason("marked"))
	} else {
		err = v.Queue.MarkSucceeded(ctx, id, v.reason("marked"))
	}
	e, err := onJob(id, "mark", err)
	if err != nil && restarted {
		e.page = message(http.StatusConflict, fmt.Sprintf("Job %d %s", id, action.RestartedOnly), "Go back and mark it again. The cause: "+v.Rejection(reasonOf(err)))
	}
	if err != nil {
		return e, err
	}
	if j, err := v.Queue.Job(ctx, id); err == nil && format.SucceededByRunning(j) {
		e, _ = onJob(id, "mark-late", nil)
		e.jobs = 0
	}
	return e, nil
}
