package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/health"
)

// The command restart ends attempts, and no jobs. It therefore starts and cancels no other job.

const restartLong = `Ends the attempts of running jobs, and makes the jobs pending again. Use it if handlers hang. A job
loses no attempt, and keeps its key, its steps, its turn in a sequence and the jobs that wait for it.

The next run starts a second after the old handler's context has ended, or when its lease has expired.
Pass --delay if the old handler needs longer to return. If the jobs would hang again, pause their
task first.`

func (a *app) restartCommand() *cobra.Command {
	c := &change{Action: action.Restart, verb: "restart", done: "restarted"}
	cmd := a.bulkCommand(c, &cobra.Command{Short: "Interrupt running jobs, and run them again", Long: restartLong,
		Example: "  rebase restart 17\n  rebase restart --task render-pdf --delay 10m"})
	cmd.Flags().Var((*input.Age)(&c.Delay), "delay", "time from now to the earliest start of the next run")
	return cmd
}

// noteSilentWorker names the remedy if the restarted job waits for a worker that may be dead. The note is advice, so
// errors are ignored.
func (a *app) noteSilentWorker(ctx context.Context, d *database.DB, id int64) {
	job, err := d.Queue.Job(ctx, id)
	if err != nil {
		return
	}
	workers, _ := health.FindWorkers(ctx, d.Pool, []string{job.LockedBy}, nil)
	if len(workers) == 1 && !workers[0].Alive && workers[0].Held > 0 {
		fmt.Fprintf(a.Err, "note: job %d waits for the lease of worker %s, which sends no heartbeat. If that worker is dead, reclaim it\n", id, terminal.Clean(job.LockedBy))
	}
}
