package cli

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
)

// The names of tasks. Shells complete these names, and the commands print a note if a name is unknown.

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

// completing queries the database for names. It ignores errors, because a shell cannot show them during a completion.
func (a *app) completing(cmd *cobra.Command, ask func(context.Context, *database.DB) ([]string, error)) ([]string, cobra.ShellCompDirective) {
	badSchema := a.readSchema(cmd, nil)
	c, err := a.openCluster()
	if c != nil {
		defer c.Close()
	}
	if badSchema != nil || err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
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

func fixed(names ...string) cobra.CompletionFunc {
	return cobra.FixedCompletions(names, cobra.ShellCompDirectiveNoFileComp)
}

// completeFlag registers a completion. It panics if the flag does not exist, the only error that cobra returns here.
func completeFlag(cmd *cobra.Command, flag string, f cobra.CompletionFunc) {
	if err := cmd.RegisterFlagCompletionFunc(flag, f); err != nil {
		panic(err)
	}
}
