package cli

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/spf13/cobra"
)

// The commands pause and resume, and the names of tasks. Shells complete these names, and the commands print a note if a name is
// unknown. An unknown task can still be paused, because it may be deployed later.

func (a *app) pauseCommand() *cobra.Command {
	return &cobra.Command{
		Use: "pause TASK", Short: "Pause a task",
		Long: "Stops all workers from claiming jobs of the task, until you resume it. Running jobs continue, and\nnew jobs can be enqueued.",
		Args: input.Takes(1, 1), ValidArgsFunction: a.taskNames,
		RunE: a.everywhere(fanOut{run: func(a *app, ctx context.Context, d *database.DB, args []string) error {
			return a.setPaused(ctx, d, args[0], true)
		}}),
	}
}

func (a *app) resumeCommand() *cobra.Command {
	return &cobra.Command{
		Use: "resume TASK", Short: "End a pause", Long: "Ends the pause of a task. Idle workers start its jobs immediately.",
		Args: input.Takes(1, 1), ValidArgsFunction: a.taskNames,
		RunE: a.everywhere(fanOut{run: func(a *app, ctx context.Context, d *database.DB, args []string) error {
			return a.setPaused(ctx, d, args[0], false)
		}}),
	}
}

func (a *app) setPaused(ctx context.Context, d *database.DB, task string, paused bool) error {
	limited, cancel := d.Limit(ctx)
	defer cancel()
	do := d.Queue.ResumeTask
	done := "resumed"
	if paused {
		do = d.Queue.PauseTask
		done = "paused"
	}
	if err := do(limited, task); err != nil {
		return err
	}
	if err := a.noteUnknown(ctx, d, task); err != nil {
		return err
	}
	if a.JSON {
		return a.PrintJSON(struct {
			Task   string `json:"task"`
			Paused bool   `json:"paused"`
		}{task, paused})
	}
	_, err := fmt.Fprintf(a.Out, "%s task %s\n", done, terminal.Label(task))
	return err
}

// noteUnknown prints a note if the name of a task may be mistyped.
func (a *app) noteUnknown(ctx context.Context, d *database.DB, task string) error {
	known, err := d.TaskNames(ctx)
	if err == nil && !slices.Contains(known, task) {
		fmt.Fprintf(a.Err, "note: no job, worker or schedule has a task %s\n", terminal.Label(task))
	}
	return err
}

// completionTimeout is the time after which a completion returns no names.
const completionTimeout = 500 * time.Millisecond

type completer = func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective)

// completing queries the database for names. It ignores errors, because a shell cannot show them during a completion.
func (a *app) completing(cmd *cobra.Command, ask func(context.Context, *database.DB) ([]string, error)) ([]string, cobra.ShellCompDirective) {
	if a.readSchema(cmd, nil) != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	c, err := a.openCluster()
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	if c != nil {
		defer c.Close()
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
	defer cancel()
	var names []string
	err = a.onDatabase(ctx, c, func(ctx context.Context, d *database.DB) (err error) {
		names, err = ask(ctx, d)
		return err
	})
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	// Names with control characters are left out: a tab or a line end would break the list.
	return slices.DeleteFunc(names, func(s string) bool { return terminal.Clean(s) != s }), cobra.ShellCompDirectiveNoFileComp
}

// taskNames completes the first argument or a flag with the names of tasks.
func (a *app) taskNames(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 && cmd.ValidArgsFunction != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return a.completing(cmd, func(ctx context.Context, d *database.DB) ([]string, error) { return d.TaskNames(ctx) })
}

func (a *app) scheduleIDs(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return a.completing(cmd, func(ctx context.Context, d *database.DB) (ids []string, err error) {
		for s, err := range d.Queue.Schedules(ctx) {
			if err != nil {
				return nil, err
			}
			ids = append(ids, s.ID)
		}
		return ids, nil
	})
}

func fixed(names ...string) completer {
	return func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
		return names, cobra.ShellCompDirectiveNoFileComp
	}
}

// completeFlag registers a completion. It panics if the flag does not exist, the only error that cobra returns here.
func (a *app) completeFlag(cmd *cobra.Command, flag string, f completer) {
	if err := cmd.RegisterFlagCompletionFunc(flag, f); err != nil {
		panic(err)
	}
}
