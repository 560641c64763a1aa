package cli

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
)

// The command output prints the text that a job has written. As with watch, an interrupt is a normal end of --follow.

const outputLong = `Prints the text that a job's handler has written with Job.Output. A job keeps about its newest MiB.

Standard output gets only that text, without colour codes and other terminal sequences. A progress bar shows its
last state; --follow prints its updates as lines. Other control characters become escapes. The run, the step,
the size of dropped text and the end of a followed job go to standard error.
With --json, each piece is an object on one line, with the exact text.`

func (a *app) outputCommand() *cobra.Command {
	follow := false
	cmd := &cobra.Command{
		Use: "output ID", Short: "Print what a job has written", Long: outputLong,
		Example: "  rebase output 17 --follow",
		Args:    input.TakesIDs(&a.ids, 1, 1),
		RunE:    a.with(func(ctx context.Context, d *database.DB, _ []string) error { return a.output(ctx, d, follow) }),
	}
	cmd.Flags().BoolVar(&follow, "follow", false, "continue until the job has ended")
	return cmd
}

func (a *app) output(ctx context.Context, d *database.DB, follow bool) error {
	id := a.ids[0]
	pieces := d.Queue.Output(ctx, id)
	if follow {
		// Follow waits through an outage, so it would not report a wrong address.
		if _, err := d.Queue.Job(ctx, id); err != nil {
			return noJob(err, "output", id)
		}
		pieces = d.Queue.Follow(ctx, id)
	}
	printer := a.OutputPrinter(follow)
	defer printer.Close()
	for piece, err := range pieces {
		if err != nil && follow && ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return noJob(err, "output", id)
		}
		if err := printer.Print(piece); err != nil {
			return err
		}
	}
	if follow {
		if job, err := d.Queue.Job(ctx, id); err == nil && job.FinishedAt != nil { // the job may have been retried since
			printer.PrintEnd(job.Status)
		}
	}
	return nil
}
