package cli

import (
	"cmp"
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/exit"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
	"github.com/rebasejobs/rebase/internal/health"
)

// The command health prints the verdict of package health, and converts its level to an exit code.

const healthLong = `Shows whether you have to act now, what is wrong, and the next step with its command. It is the verdict
of the dashboard's first page.

The exit code is 0 if all is well or the verdict is "watch", and 7 if you have to act now. It is 1 if the
database cannot be reached, or was too slow to check everything.`

func (a *app) healthCommand() *cobra.Command {
	return &cobra.Command{
		Use: "health", Short: "Show whether you have to act, and how", Long: healthLong, Args: input.Takes(0, 0),
		Example: "  rebase health\n  rebase health --json | jq -r '.findings[].sentence'",
		RunE:    a.everywhere(fanOut{run: (*app).health, long: true, problem: exit.Unhealthy}),
	}
}

func (a *app) health(ctx context.Context, d *database.DB, _ []string) error {
	limited, cancel := d.Limit(ctx)
	defer cancel()
	r, err := health.Of(limited, d.Queue)
	if err != nil || ctx.Err() != nil {
		return cmp.Or(err, context.Cause(ctx))
	}
	if err := errors.Join(a.PrintVerdict(r), a.Out.Flush()); err != nil {
		return err
	}
	return reported(map[health.Level]int{health.Act: exit.Unhealthy, health.Unknown: exit.Failed}[r.Level])
}
