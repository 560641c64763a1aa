package dashboard

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// Retries and redrives of jobs with idempotency keys. A preview counts only the jobs that will run, and warns of old
// payloads. A button without a preview leads to one if its job may be outdated, concerns its family, or has
// failed after a timeout.

// forecast removes the jobs that will stay from a preview, and adds the warnings.
func (v *view) forecast(ctx context.Context, p *confirmPage) {
	f := p.does.Forecast(ctx, v.Pool, new(listing.Keys), p.counted)
	families := v.familiesOf(v.r.Context(), p.counted) // it has its own time limit
	p.Effects = append(f.Warnings(), families.Warnings()...)
	p.Notes = append(families.Notes(), action.TimeoutNotes(v.r.Context(), v.Pool, p.counted)...)
	p.Advice = action.KeyAdvice(f.Left)
	p.Staying = len(f.Left)
	p.counted = slices.DeleteFunc(p.counted, f.Left.IDs().Has)
	if families.Related && p.hasMore() {
		first := v.familiesOf(v.r.Context(), p.first())
		p.splitsFamily = len(first.Children) > 0 || first.Err != nil
	}
}

// retryJob makes one finished job pending.
func (v *view) retryJob(ctx context.Context, do string, id int64) (effect, error) {
	keys := new(listing.Keys)
	limited, cancel := context.WithTimeout(ctx, v.patience)
	defer cancel()
	f := action.Retry.Forecast(limited, v.Pool, keys, []int64{id})
	if v.Screen != "confirm" && (len(f.Warnings()) > 0 || v.hasNotes(ctx, id)) {
		return effect{page: redirect("confirm", v.carryList(url.Values{"do": {do}, "id": {fmt.Sprint(id)}})), about: []any{"job_id", id}, asks: true}, nil
	}
	e, err := v.changeJob(ctx, do, id)
	if taken, ok := errors.AsType[*rebase.KeyTakenError](err); ok {
		text := "Repeat the action."
		if advice := action.KeyAdvice(listing.Report{keys.TakenBy(id, taken.ID)}); advice != nil {
			text = fmt.Sprintf("It is job %d. For %s.", taken.ID, advice[0])
		}
		e.page = message(http.StatusConflict, "Nothing was changed: another job has the same key", text)
	}
	return e, err
}

// hasNotes reports whether the preview of the job's retry concerns its family or a timeout.
func (v *view) hasNotes(ctx context.Context, id int64) bool {
	return v.concernsFamily(ctx, id) || action.TimeoutNotes(ctx, v.Pool, []int64{id}) != nil
}

// unordered is the warning after a redrive that had no time to choose the oldest job of each key.
const unordered = "There was no time to compare the keys of all selected jobs, so jobs with one key may run out of order. " +
	"To keep their order, select fewer jobs, or redrive them from the command line."
