package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/exit"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
)

// The command schedules lists schedules. Its subcommands show the runs of one schedule, or change it.

func (a *app) schedulesCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "schedules", Short: "List schedules, or show the runs of one, or pause, resume, fire or delete it",
		Long: "Lists all schedules. Times are in UTC, but a cron expression applies to the schedule's own time zone.",
		Args: input.OnlyCommands, SuggestionsMinimumDistance: 2,
		RunE: a.with(a.schedules),
	}
	cmd.AddCommand(
		a.runsCommand(),
		a.scheduleCommand("pause", "paused", "Pause a schedule", "Pauses a schedule until you resume it. The slots in between do not count as missed.", (*rebase.Queue).PauseSchedule),
		a.scheduleCommand("resume", "resumed", "Resume a paused schedule", "Resumes a paused schedule. It continues with its next slot.", (*rebase.Queue).ResumeSchedule),
		a.scheduleCommand("fire", "fired", "Enqueue a job of a schedule now", "Enqueues a job of a schedule immediately. The schedule's slots do not change.", (*rebase.Queue).FireSchedule),
		a.scheduleCommand("delete", "deleted", "Delete a schedule", "Deletes a schedule, but not its jobs. If running code declares the schedule, it is created again:\npause it instead.", (*rebase.Queue).DeleteSchedule),
	)
	return cmd
}

func (a *app) scheduleCommand(verb, done, short, long string, do func(*rebase.Queue, context.Context, string) error) *cobra.Command {
	return &cobra.Command{
		Use: verb + " ID", Short: short, Long: long,
		Args: input.Takes(1, 1), ValidArgsFunction: a.scheduleIDs,
		RunE: a.with(func(ctx context.Context, d *database.DB, args []string) error {
			ctx, cancel := d.Limit(ctx)
			defer cancel()
			if err := do(d.Queue, ctx, args[0]); err != nil {
				return noSchedule(err, verb, args[0])
			}
			return a.PrintResult(struct {
				ID   string `json:"id"`
				Done bool   `json:"done"`
			}{args[0], true}, done+" schedule "+terminal.Label(args[0]))
		}),
	}
}

// noSchedule names the schedule in an error that reports that it does not exist.
func noSchedule(err error, command, id string) error {
	return exit.Missing(err, "schedules %s: there is no schedule %q", command, id)
}

func (a *app) schedules(ctx context.Context, d *database.DB, _ []string) error {
	now, err := d.Now(ctx)
	if err != nil {
		return err
	}
	t := a.ScheduleTable()
	n := 0
	err = d.Schedules(ctx, func(s *rebase.ScheduleState) error {
		n++
		return t.Schedule(s, now)
	})
	if err != nil {
		return err
	}
	t.Flush()
	if n == 0 && !a.JSON {
		fmt.Fprintln(a.Err, "no schedules")
	}
	return nil
}
