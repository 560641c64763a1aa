package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/display/action"
)

// The commands pause and resume. The pause of a task, the pause of a lane and a hold are independent, and each command
// changes only one of them. Therefore resume names those that remain. An unknown task can be paused, because it may be
// deployed later.

const pauseLong = `Stops all workers from claiming jobs of the task, until you resume it. Running jobs continue, and
new jobs can be enqueued. With --lane, only that lane is paused, such as one customer. Limits do
not change.`

const resumeLong = `Ends the pause of a task or, with --lane, of one lane. Idle workers start its jobs immediately.
Resuming a task does not resume its paused lanes. Limits do not change.

After a handler has returned RateLimited, its lane or task is on hold. With --end-hold, the command
ends that hold instead of a pause.`

type pauseFlags struct {
	lane    string
	endHold bool
}

func (a *app) pauseCommand() *cobra.Command {
	f := new(pauseFlags)
	return a.taskCommand(f, f.pause, &cobra.Command{
		Use: "pause TASK", Short: "Pause a task or a lane", Long: pauseLong,
		Example: "  rebase pause call-partner\n  rebase pause call-partner --lane customer-7",
	})
}

func (a *app) resumeCommand() *cobra.Command {
	f := new(pauseFlags)
	cmd := a.taskCommand(f, f.resume, &cobra.Command{
		Use: "resume TASK", Short: "End a pause or a hold", Long: resumeLong,
		Example: "  rebase resume call-partner --lane customer-7\n  rebase resume call-partner --lane customer-7 --end-hold",
	})
	cmd.Flags().BoolVar(&f.endHold, "end-hold", false, "end the wait after a service has refused calls, instead of a pause")
	completeFlag(cmd, "lane", a.stoppedLanes)
	return cmd
}

// stoppedLanes completes the lanes of a task that are paused or on hold.
func (a *app) stoppedLanes(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(args) == 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return a.completing(cmd, func(ctx context.Context, d *database.DB) (lanes []string, err error) {
		stops, err := d.Stops(ctx, args[0], "", 1000)
		for _, s := range stops {
			if s.Lane != "" {
				lanes = append(lanes, s.Lane)
			}
		}
		return slices.Compact(lanes), err
	})
}

func (a *app) taskCommand(f *pauseFlags, run func(*app, context.Context, *database.DB, []string) error, cmd *cobra.Command) *cobra.Command {
	cmd.Args = input.Takes(1, 1)
	cmd.ValidArgsFunction = a.taskNames
	cmd.Flags().StringVar(&f.lane, "lane", "", cmd.Name()+" only this lane of the task")
	cmd.RunE = a.everywhere(fanOut{run: func(a *app, ctx context.Context, d *database.DB, args []string) error {
		if err := d.Migrated(ctx); err != nil {
			return err
		}
		return run(a, ctx, d, args)
	}})
	return cmd
}

// A pauseRecord has either Paused or HoldEnded.
type pauseRecord struct {
	Task      string `json:"task"`
	Lane      string `json:"lane,omitempty"`
	Paused    *bool  `json:"paused,omitempty"`
	HoldEnded *bool  `json:"hold_ended,omitempty"`
}

func (f *pauseFlags) pause(a *app, ctx context.Context, d *database.DB, args []string) (err error) {
	task := args[0]
	unused, err := action.CheckTypedLane(ctx, d.Pool, task, f.lane)
	if err != nil {
		return err
	}
	if f.lane == "" {
		err = d.Queue.PauseTask(ctx, task)
	} else {
		err = bridge.PauseLane(ctx, d.Queue, task, f.lane, localUser())
	}
	if err != nil {
		return err
	}
	if unused {
		fmt.Fprintln(a.Err, "note: the lane is paused, but "+action.UnusedLane)
	}
	if err := a.noteUnknown(ctx, d, task); err != nil {
		return err
	}
	return a.PrintResult(pauseRecord{Task: task, Lane: f.lane, Paused: new(true)}, "paused "+terminal.Scope(task, f.lane))
}

func (f *pauseFlags) resume(a *app, ctx context.Context, d *database.DB, args []string) error {
	task := args[0]
	end := endPause
	if f.endHold {
		end = endHold
	}
	record, text, err := end(ctx, d, task, f.lane)
	if err != nil {
		return err
	}
	if err := a.noteUnknown(ctx, d, task); err != nil {
		return err
	}
	if err := a.PrintResult(record, text); err != nil {
		return err
	}
	a.noteStops(ctx, d, task, f.lane)
	return nil
}

func endPause(ctx context.Context, d *database.DB, task, lane string) (r pauseRecord, text string, err error) {
	r = pauseRecord{Task: task, Lane: lane, Paused: new(false)}
	if lane == "" {
		return r, "resumed " + terminal.Scope(task, lane), d.Queue.ResumeTask(ctx, task)
	}
	stops, unread := d.Stops(ctx, task, lane, notedStops) // ResumeLane has the better error
	err = d.Queue.ResumeLane(ctx, task, lane)
	if unread == nil && !slices.Contains(stops, database.Stop{Lane: lane}) {
		return r, terminal.Scope(task, lane) + " was not paused", err
	}
	return r, "resumed " + terminal.Scope(task, lane), err
}

func endHold(ctx context.Context, d *database.DB, task, lane string) (r pauseRecord, text string, err error) {
	ended, _, err := action.EndHold(ctx, d.Queue, task, lane)
	r = pauseRecord{Task: task, Lane: lane, HoldEnded: &ended}
	if !ended {
		return r, terminal.Scope(task, lane) + " was not on hold", err
	}
	return r, "ended the hold of " + terminal.Scope(task, lane), err
}

// notedStops is the maximum number of pauses and holds that resume names.
const notedStops = 5

// noteStops prints the pauses and holds that still stop jobs of a lane or, if it is "", of the task.
func (a *app) noteStops(ctx context.Context, d *database.DB, task, lane string) {
	stops, err := d.Stops(ctx, task, lane, notedStops+1)
	if err != nil {
		return // the change has succeeded
	}
	_ = a.Out.Flush() // the result comes first; its error is reported at the end
	for _, s := range stops[:min(len(stops), notedStops)] {
		state, words := "paused. To resume it", "resume"
		if s.Hold {
			state, words = "on hold. If the service accepts calls again", "resume --end-hold"
		}
		fmt.Fprintf(a.Err, "note: %s is still %s:\n  %s\n", terminal.Scope(task, s.Lane), state, a.Command(terminal.LaneLine(words, task, s.Lane)))
	}
	if len(stops) > notedStops {
		fmt.Fprintf(a.Err, "note: there are more pauses or holds. To list them:\n  %s\n", a.Command(terminal.Line("limit", task)))
	}
}
