package dashboard

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// Retries and redrives. A preview counts only the jobs that will run. It warns of old payloads, shows what the action
// means for parents and children, and has the buttons that repair them. A button without a preview leads to one if that
// has such a warning or note.

// forecast removes the jobs that will stay from a preview, and adds the warnings. It returns the choices of keys.
func (v *view) forecast(ctx context.Context, p *confirmPage) (keys listing.Keys) {
	if p.does == action.Retry {
		keys.Retried = p.counted
	}
	f := action.ForecastOf(ctx, v.Pool, &keys, p.counted)
	families := v.familiesOf(v.r.Context(), p.counted) // it has its own time limit
	p.Effects = append(f.Warnings(), families.Warnings()...)
	p.Notes = append(families.Notes(), action.RepeatNotes(v.r.Context(), v.Pool, p.counted)...)
	p.Advice = action.KeyAdvice(f.Left)
	p.leaveOut(f.Left)
	p.outdated = len(f.Outdated) > 0
	p.Effects = append(p.Effects, p.does.ExpiryWarnings(v.r.Context(), v.Pool, p.counted)...)
	if families.Related && p.hasMore() {
		first := v.familiesOf(v.r.Context(), p.first())
		p.splitsFamily = len(first.Children) > 0 || first.Err != nil
	}
	return keys
}

// familiesOf returns the preview for a retry of the jobs. If the time is over, the page names it as unknown.
func (v *view) familiesOf(ctx context.Context, ids []int64) action.Families {
	f := action.FamiliesOf(ctx, v.Pool, ids)
	v.tooLate(ctx, "parents and children", f.Err) // the preview has a warning for any other error
	return f
}

// Command returns the line for a terminal that takes the step of a note.
func (v *view) Command(s action.Step) string {
	if v.Node != "" {
		s.Args += " --node " + format.ShellWord(v.Node)
	}
	return v.Pool.Schema.Command(s.Args)
}

// retryJob makes one finished job pending.
func (v *view) retryJob(ctx context.Context, do string, id int64) (effect, error) {
	limited, cancel := context.WithTimeout(ctx, v.patience)
	defer cancel()
	p := &confirmPage{verb: verbs["retry"], counted: []int64{id}}
	keys := v.forecast(limited, p)
	if v.Screen != "confirm" && len(p.Effects)+len(p.Notes) > 0 {
		v.Query.Set("do", "retry") // a redrive would leave a job that has expired, or that a newer one has superseded
		return v.ask("id"), nil
	}
	e, err := v.changeJob(ctx, do, id)
	if taken, ok := errors.AsType[*rebase.KeyTakenError](err); ok {
		text := "Repeat the action."
		if advice := action.KeyAdvice(listing.Report{keys.TakenBy(id, taken.ID)}); advice != nil {
			text = fmt.Sprintf("It is job %d. For %s.", taken.ID, advice[0])
		}
		e.page = message(http.StatusConflict, "Nothing was changed: another job has the same key", text,
			Link{fmt.Sprint("See job ", taken.ID), v.Via(fmt.Sprint("job?id=", taken.ID))}, Link{fmt.Sprint("Back to job ", id), v.Via(fmt.Sprint("job?id=", id))})
	}
	return e, err
}

// unordered is the warning after a redrive that had no time to choose the job of each key.
const unordered = "There was no time to compare the keys of all selected jobs, so jobs with one key may run out of order. " +
	"To keep their order, select fewer jobs, or redrive them from the command line."
