package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/exit"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/rebasejobs/rebase/internal/display/format"
)

// The command unsubscribe ends a subscription. It asks first, because the task never gets the events that are published
// afterwards.

const unsubscribeLong = `Ends the subscription of a task to a topic, so that later events make no jobs of the task. Use it for
a service that has stopped for good. stats lists the subscriptions.

Existing jobs stay. A worker whose code declares the subscription creates it again when it starts.`

func (a *app) unsubscribeCommand() *cobra.Command {
	return a.guarded(&cobra.Command{
		Use: "unsubscribe TOPIC TASK", Short: "End the subscription of a task to a topic", Long: unsubscribeLong,
		Example: "  rebase unsubscribe order.paid sync-crm", Args: input.Takes(2, 2),
		RunE: a.with(func(ctx context.Context, d *database.DB, args []string) error {
			return a.unsubscribe(ctx, d, args[0], args[1])
		}),
	})
}

func (a *app) unsubscribe(ctx context.Context, d *database.DB, topic, task string) error {
	t, err := taskState(ctx, d, task)
	if err != nil {
		return err
	}
	if !slices.Contains(t.Topics, topic) {
		return exit.NotFoundError(fmt.Sprintf("unsubscribe: task %q does not subscribe to topic %q; '%s' lists the subscriptions", task, topic, a.Schema.Command("stats")))
	}
	what := "task " + terminal.Label(task) + " from topic " + terminal.Label(topic)
	done := "would unsubscribe"
	if !a.dryRun {
		if err := a.confirm(ctx, "This will unsubscribe "+what+"."); err != nil {
			return err
		}
		if err := d.Queue.Unsubscribe(ctx, topic, task); err != nil {
			return err
		}
		done = "unsubscribed"
	}
	if t.Ready+t.Scheduled > 0 {
		fmt.Fprintf(a.Err, "note: the pending jobs of the task stay. To cancel them:\n  %s\n", a.Command("cancel --task "+format.ShellWord(task)))
	}
	return a.PrintResult(struct {
		Topic  string `json:"topic"`
		Task   string `json:"task"`
		Done   bool   `json:"done"`
		DryRun bool   `json:"dry_run"`
	}{topic, task, !a.dryRun, a.dryRun}, done+" "+what)
}
