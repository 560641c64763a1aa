package action

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// The library restarts one job at a time, so the restart of a selection is a loop.

// RestartAll restarts the selected jobs that are still running, and returns their number. It adds locked jobs to the report of ctx.
func RestartAll(ctx context.Context, q *rebase.Queue, f rebase.Filter, delay time.Duration) (n int, rejection error) {
	ids, err := restartOrder(ctx, q, f)
	if err != nil {
		return 0, err
	}
	left := listing.ReportOf(ctx)
	for _, id := range ids {
		err := q.Restart(ctx, id, delay)
		_, ended := errors.AsType[*rebase.StateError](err)
		switch {
		case err == nil:
			n++
		case ended, errors.Is(err, rebase.ErrNotFound):
		case pg.IsLockTimeout(err):
			*left = append(*left, listing.Left{ID: id, Cause: listing.IsLocked})
		case IsOfJob(err):
			rejection = cmp.Or(rejection, err)
		default:
			return n, err
		}
	}
	return n, rejection
}

// restartOrder returns the running jobs of the filter. Those that were claimed ahead come first, because a free slot would start them.
func restartOrder(ctx context.Context, q *rebase.Queue, f rebase.Filter) ([]int64, error) {
	var ahead, started []int64
	f.Status = rebase.StatusRunning
	for j, err := range q.Jobs(ctx, f) {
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

// IsOfJob reports whether the library has changed the other jobs of the batch although the database rejected the change of a job: by a value
// (class 22), a constraint (class 23) or an exception of a trigger (class P0).
func IsOfJob(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && len(pgErr.Code) == 5 && slices.Contains([]string{"22", "23", "P0"}, pgErr.Code[:2])
}
