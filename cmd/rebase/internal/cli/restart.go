package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// The command restart ends attempts, and no jobs. It therefore starts and cancels no other job.

const restartLong = `Ends the attempts of running jobs, and makes the jobs pending again. Use it if handlers hang. A job
loses no attempt, and keeps its key, its steps, its turn in a sequence and the jobs that wait for it.

The next run starts a second after the old handler's context has ended, or when its lease has expired.
Pass --delay if the old handler needs longer to return. If the jobs would hang again, pause their
task first.`

func (a *app) restartCommand() *cobra.Command {
	var delay input.Age
	cmd := a.bulkCommand(&bulk{
		change: change{
			name: "restart", verb: "restart", done: "restarted",
			do: func(ctx context.Context, d *database.DB, id int64) error {
				err := d.Queue.Restart(ctx, id, time.Duration(delay))
				if err == nil {
					a.noteSilentWorker(ctx, d, id)
				}
				return err
			},
			allowed: func(s rebase.Status) bool { return s == rebase.StatusRunning },
		},
		noun: "job", statuses: []string{"running"},
		all: func(ctx context.Context, q *rebase.Queue, f rebase.Filter) (int, error) {
			return restartAll(ctx, q, f, time.Duration(delay))
		},
	}, &cobra.Command{Short: "Interrupt running jobs, and run them again", Long: restartLong,
		Example: "  rebase restart 17\n  rebase restart --task render-pdf --delay 10m"})
	cmd.Flags().Var(&delay, "delay", "time from now to the earliest start of the next run")
	return cmd
}

// noteSilentWorker names the remedy if the restarted job waits for a worker that may be dead. The note is advice, so errors are ignored.
func (a *app) noteSilentWorker(ctx context.Context, d *database.DB, id int64) {
	job, err := d.Queue.Job(ctx, id)
	if err != nil {
		return
	}
	workers, _, _ := d.Workers(ctx, []string{job.LockedBy}, nil)
	if len(workers) == 1 && !workers[0].Alive && workers[0].Held > 0 {
		fmt.Fprintf(a.Err, "note: job %d waits for the lease of worker %s, which sends no heartbeat. If that worker is dead, reclaim it\n", id, terminal.Clean(job.LockedBy))
	}
}

// restartAll restarts the selected jobs that are still running, and returns their number. It adds locked jobs to the report of ctx.
func restartAll(ctx context.Context, q *rebase.Queue, f rebase.Filter, delay time.Duration) (n int, rejection error) {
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
		case database.IsOfJob(err):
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
