package selection

import (
	"context"
	"errors"
	"time"

	"github.com/rebasejobs/rebase"
)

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
