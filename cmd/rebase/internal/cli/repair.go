package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/exit"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
	"github.com/rebasejobs/rebase/internal/format"
)

// The commands mark-succeeded and edit repair a job in its place. They take ids and no filter: each repair is a decision about one job.

const markName = "mark-succeeded"

const markLong = `Ends dead letters or pending jobs as succeeded, without running them. Use it when you have done
their work by hand. The next job of a sequence and the jobs that wait with After then run, as after
any success. The history of each job gets an entry with the reason.

If there is more than one job, the command asks for confirmation.`

func (a *app) markCommand() *cobra.Command {
	var reason string
	c := change{
		name: markName, verb: "mark", done: "marked",
		do: func(ctx context.Context, d *database.DB, id int64) error {
			return d.Queue.MarkSucceeded(ctx, id, reason)
		},
		allowed: func(s rebase.Status) bool { return s != rebase.StatusRunning && s != rebase.StatusCancelled },
	}
	cmd := a.guarded(&cobra.Command{
		Use: "mark-succeeded ID...", Short: "End jobs as succeeded without running them", Long: markLong,
		Example: "  rebase mark-succeeded 17 --reason 'booked by hand'",
		Args:    input.TakesIDs(1, -1),
		RunE:    a.with(func(ctx context.Context, d *database.DB, args []string) error { return a.change(ctx, d, c, args) }),
	})
	cmd.Flags().StringVar(&reason, "reason", "", "reason, for the job's history")
	return cmd
}

// warnIfItRan warns if a worker was quicker than the mark. That is no error, so that a script can repeat the command.
func (a *app) warnIfItRan(ctx context.Context, d *database.DB, id int64) {
	if job, err := d.Queue.Job(ctx, id); err == nil && format.SucceededByRunning(job) {
		fmt.Fprintf(a.Err, "warning: job %d %s\n", id, format.RanBeforeTheMark)
	}
}

const editLong = `Changes the payload of a pending job or a dead letter, or makes it forget stored steps. Pass the
payload as for enqueue: as an argument, or on standard input. Without one, the job keeps its payload.

The job keeps its id, its key and its place in a sequence. A dead letter stays one until you retry
it. The history gets an entry, but the old payload is lost: save it first with show --json.`

func (a *app) editCommand() *cobra.Command {
	var steps []string
	cmd := &cobra.Command{
		Use: "edit ID [PAYLOAD|-]", Short: "Change the payload or the steps of a job", Long: editLong,
		Example: "  rebase edit 17 '{\"amount\": 1200}'\n  rebase edit 17 --forget-step charge",
		Args: cobra.MatchAll(input.Takes(1, 2), func(_ *cobra.Command, args []string) error {
			_, err := input.ParseIDs(args[:1])
			return err
		}),
		RunE: a.with(func(ctx context.Context, d *database.DB, args []string) error { return a.edit(ctx, d, args, steps) }),
	}
	cmd.Flags().StringArrayVar(&steps, "forget-step", nil, "`name` of a step or a wait that must run again; repeat the flag for several")
	return cmd
}

func (a *app) edit(ctx context.Context, d *database.DB, args, steps []string) error {
	ids, err := input.ParseIDs(args[:1])
	if err != nil {
		return err
	}
	payload, err := input.NewPayload.Read(ctx, a.Streams, args[1:])
	if err != nil {
		return err
	}
	if payload == nil && len(steps) == 0 {
		return input.Invalid("payload", "", "is missing: pass a payload, or --forget-step")
	}
	limited, cancel := d.Limit(ctx)
	defer cancel()
	err = d.Queue.Edit(limited, ids[0], rebase.Edit{Payload: payload, ForgetSteps: steps})
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if bad, ok := errors.AsType[*rebase.PayloadError](err); ok && bad.Field == "payload" {
		bad.Reason += input.NewPayload.Explain(args[1:], payload)
	} else if ok {
		bad.Field = "--forget-step"
	}
	if printErr := a.tell(change{name: "edit", done: "edited"}, ids[0], err); printErr != nil || err == nil {
		return printErr
	}
	return &exit.ReportedError{Code: exit.Code(err)}
}
