package action

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// The library restarts one job at a time, so the restart of a selection is a loop.

// restartAll restarts the selected jobs that are still running, and returns their number. It adds locked and rejected
// jobs to the report of ctx.
func restartAll(ctx context.Context, q *rebase.Queue, f rebase.Filter, o Options) (n int, rejection error) {
	ids, err := restartOrder(ctx, q, f)
	if err != nil {
		return 0, err
	}
	left := listing.ReportOf(ctx)
	for _, id := range ids {
		err := q.Restart(ctx, id, o.Delay)
		_, ended := errors.AsType[*rebase.StateError](err)
		switch {
		case err == nil:
			n++
		case ended, errors.Is(err, rebase.ErrNotFound):
		case pg.IsLockTimeout(err):
			*left = append(*left, listing.Left{ID: id, Cause: listing.IsLocked})
		case IsOfJob(err):
			*left = append(*left, listing.Left{ID: id, Cause: listing.Rejected})
			rejection = cmp.Or(rejection, err)
		default:
			return n, err
		}
	}
	return n, rejection
}

// restartOrder returns the running jobs of the filter. Those that were claimed ahead come first, because a free slot
// would start them.
func restartOrder(ctx context.Context, q *rebase.Queue, f rebase.Filter) ([]int64, error) {
	var ahead, started []int64
	f.Status = rebase.StatusRunning
	for j, err := range selection.Jobs(ctx, q, f, listing.View{}) {
		switch {
		case err != nil:
			return nil, err
		case j.StartedAt == nil:
			ahead = append(ahead, j.ID)
		default:
			started = append(started, j.ID)
		}
	}
	return slices.Concat(ahead, started), nil
}

// Marking a running job takes two transactions. If the second one fails, the job is only delayed, and no other job has
// changed.

// markDelay keeps workers from claiming the job before its mark, and gives the operator time to repeat a mark that has
// failed.
const markDelay = time.Hour

// RestartedOnly completes the sentence "Job 17 …" if ForceMark has restarted the job and then failed.
const RestartedOnly = "was interrupted, but its mark was not confirmed. Without the mark, it is pending, and runs again in an hour"

// ForceMark is Queue.MarkSucceeded, but first restarts the job if it is running.
func ForceMark(ctx context.Context, q *rebase.Queue, id int64, reason string) (restarted bool, err error) {
	for {
		err = q.MarkSucceeded(ctx, id, reason)
		state, refused := errors.AsType[*rebase.StateError](err)
		switch {
		case !refused:
			return restarted, err
		case state.Status != rebase.StatusRunning:
			return false, err // the error names the job's state
		}
		err = q.Restart(ctx, id, markDelay)
		if _, ended := errors.AsType[*rebase.StateError](err); err != nil && !ended {
			return false, err
		}
		restarted = err == nil
	}
}
