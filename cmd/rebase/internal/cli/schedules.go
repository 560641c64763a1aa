package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/exit"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/display/notation"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/store/listing"
	"github.com/rebasejobs/rebase/internal/upkeep/schedules"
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
		a.fireCommand(),
		a.scheduleCommand("delete", "deleted", "Delete a schedule", "Deletes a schedule, but not its jobs. If running code declares the schedule, it is created again:\npause it instead.", (*rebase.Queue).DeleteSchedule),
	)
	return cmd
}

func (a *app) scheduleCommand(verb, done, short, long string, do func(*rebase.Queue, context.Context, string) error) *cobra.Command {
	return &cobra.Command{
		Use: verb + " ID", Short: short, Long: long,
		Args: input.Takes(1, 1), ValidArgsFunction: a.scheduleIDs,
		RunE: a.with(func(ctx context.Context, d *database.DB, args []string) error {
			return a.changeSchedule(ctx, d, verb, done, args[0], do)
		}),
	}
}

func (a *app) changeSchedule(ctx context.Context, d *database.DB, verb, done, id string, do func(*rebase.Queue, context.Context, string) error) error {
	if err := do(d.Queue, ctx, id); err != nil {
		return noSchedule(err, verb, id)
	}
	return a.PrintResult(scheduleResult{id, true}, done+" schedule "+terminal.Label(id))
}

// A scheduleResult is the JSON of a command that changes a schedule.
type scheduleResult struct {
	ID   string `json:"id"`
	Done bool   `json:"done"`
}

const fireLong = `Enqueues a job of a schedule immediately. Its slot is the present time, and the schedule's own slots
do not change.

With --slot, it enqueues the job of a missed slot instead. The time must be a past slot of the schedule.
The command enqueues nothing if that slot is the last one that fired, or has fired within seven days.

If the schedule has NoOverlap and an unfinished job, the command asks first on a terminal.`

func (a *app) fireCommand() *cobra.Command {
	var text string
	var slot time.Time
	cmd := &cobra.Command{
		Use: "fire ID", Short: "Enqueue a job of a schedule now, or that of a missed slot", Long: fireLong,
		Example: "  rebase schedules fire morning-report --slot '2026-03-02 06:00+01'",
		Args:    input.Takes(1, 1), ValidArgsFunction: a.scheduleIDs,
	}
	cmd.PreRunE = func(*cobra.Command, []string) error {
		var ok bool
		if slot, ok = notation.ParseTime(text); !ok && cmd.Flags().Changed("slot") {
			return input.Invalid("--slot", text, input.WantTime)
		}
		return nil
	}
	cmd.RunE = a.with(func(ctx context.Context, d *database.DB, args []string) error {
		warning, _ := action.Overlap(ctx, d.Pool, args[0]) // a scheduler's role may not read jobs, and the firing reports other errors
		if err := a.warn(ctx, warning); err != nil {
			return err
		}
		if !cmd.Flags().Changed("slot") {
			return a.changeSchedule(ctx, d, "fire", "fired", args[0], (*rebase.Queue).FireSchedule)
		}
		err := a.fireSlot(ctx, d, args[0], slot)
		if e, ok := errors.AsType[*rebase.ScheduleError](err); ok && e.Field == "slot" {
			return input.Invalid("--slot", text, e.Reason)
		}
		return err
	})
	cmd.Flags().StringVar(&text, "slot", "", "the `time` of a missed slot")
	cmd.Flags().BoolVar(&a.yes, "yes", false, "do not ask for confirmation")
	return cmd
}

func (a *app) fireSlot(ctx context.Context, d *database.DB, id string, slot time.Time) error {
	fired, err := d.Queue.FireScheduleAt(ctx, id, slot)
	if err != nil {
		return noSchedule(err, "fire", id)
	}
	name := fmt.Sprintf("the slot %s of schedule %s", slot.Format(time.RFC3339), terminal.Label(id))
	line := "fired " + name
	if !fired {
		line = "no job enqueued: " + name + " has already fired; if its job has failed, retry that job"
	}
	return a.PrintResult(scheduleResult{id, fired}, line)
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
	failed := map[string]schedules.Failure{}
	if err := d.Pool.Read(ctx, schedules.ReadFailed(failed)); err != nil { // for example, the role may read only the schedules
		fmt.Fprintln(a.Err, "note: the list does not show which last runs have failed: "+terminal.Clean(a.message(err)))
	}
	t := a.ScheduleTable()
	n := 0
	for s, err := range d.Queue.Schedules(ctx) {
		if err == nil {
			err = t.Schedule(s, failed[s.ID], now)
		}
		if err != nil {
			return err
		}
		n++
	}
	t.Flush()
	if n == 0 && !a.JSON {
		fmt.Fprintln(a.Err, "no schedules")
	}
	return nil
}

const runsLong = `Lists the latest jobs of a schedule with their outcomes, the newest first. It leaves out jobs that
retention has deleted. Those of RunOnStart and of 'schedules fire' without --slot have no key, so it
finds them by the schedule's task, lane and payload.

No index contains these jobs, so the command reads the history until it has found enough of them.`

func (a *app) runsCommand() *cobra.Command {
	limit := 0
	cmd := &cobra.Command{
		Use: "runs ID", Short: "List the latest jobs of a schedule", Long: runsLong, Args: input.Takes(1, 1), ValidArgsFunction: a.scheduleIDs,
		PreRunE: func(*cobra.Command, []string) error {
			if limit < 0 {
				return input.Invalid("--limit", fmt.Sprint(limit), "must not be below zero")
			}
			return nil
		},
		RunE: a.with(func(ctx context.Context, d *database.DB, args []string) error { return a.runs(ctx, d, args[0], limit) }),
	}
	cmd.Flags().IntVar(&limit, "limit", 10, "maximum number of runs; 0 for all")
	return cmd
}

func (a *app) runs(ctx context.Context, d *database.DB, id string, limit int) error {
	schedule, err := selection.Schedule(ctx, d.Queue, id)
	if err != nil {
		return err
	}
	if schedule == nil {
		return noSchedule(rebase.ErrNotFound, "runs", id)
	}
	now, err := d.Now(ctx)
	if err != nil {
		return err
	}
	s := &database.Search{DB: d, Filter: rebase.Filter{Task: schedule.Task, Newest: true}, Statuses: []string{""}, Waits: terminal.Waits{},
		Skip: func(j *rebase.Job) bool {
			return j.IdempotencyKey != "" && j.IdempotencyKey != selection.SlotKey(id, j.Slot)
		}}
	s.Schedule = id
	if a.JSON {
		s.Payloads = listing.WholePayloads
	}
	t := a.RunTable(terminal.Listing{Now: now, Waits: s.Waits})
	n := 0
	err = s.Each(ctx, limit, func(j *rebase.Job) error {
		n++
		return t.Run(j)
	})
	t.Flush()
	switch {
	case database.TooLong(err) && s.Last != nil:
		fmt.Fprintf(a.Err, "note: the search reached job %d, enqueued %s\n", s.Last.ID, terminal.Since(now, s.Last.CreatedAt))
	case err == nil && n == 0 && !a.JSON:
		fmt.Fprintln(a.Err, "no runs")
	}
	return err
}
