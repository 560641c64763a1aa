package dashboard

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// Retries and redrives of jobs with idempotency keys. A preview counts only the jobs that will run, and warns of old
// payloads. A button without a preview leads to one if its job may be outdated, concerns its family, has an
// expiry, or has failed after a timeout.

// forecast removes the jobs that will stay from a preview, and adds the warnings.
func (v *view) forecast(ctx context.Context, p *confirmPage) {
	var keys listing.Keys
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
}

// retryJob makes one finished job pending.
func (v *view) retryJob(ctx context.Context, do string, id int64) (effect, error) {
	keys := &listing.Keys{Retried: []int64{id}}
	limited, cancel := context.WithTimeout(ctx, v.patience)
	defer cancel()
	f := action.ForecastOf(limited, v.Pool, keys, []int64{id})
	if v.Screen != "confirm" && (len(f.Warnings()) > 0 || v.hasNotes(ctx, id)) {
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

// hasNotes reports whether the preview of the job's retry concerns its family, a timeout or its expiry.
func (v *view) hasNotes(ctx context.Context, id int64) bool {
	ids := []int64{id}
	return v.concernsFamily(ctx, id) || action.RepeatNotes(ctx, v.Pool, ids) != nil || action.Retry.ExpiryWarnings(ctx, v.Pool, ids) != nil
}

// unordered is the warning after a redrive that had no time to choose the job of each key.
const unordered = "There was no time to compare the keys of all selected jobs, so jobs with one key may run out of order. " +
	"To keep their order, select fewer jobs, or redrive them from the command line."
