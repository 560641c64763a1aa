package cli

import (
	"context"
	"encoding/json"

	"github.com/spf13/cobra"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
	"github.com/rebasejobs/rebase/internal/store/details"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// The command show prints all fields and the history of a job, and the sentence of Explain. One statement reads both,
// so they cannot contradict each other. Only the details, such as steps and the result, come from other statements.

func (a *app) showCommand() *cobra.Command {
	return &cobra.Command{
		Use: "show ID", Short: "Show a job, its history, and the reason for its state",
		Long: "Shows a job: the reason for its state, its row, its steps and signals, its attempts, and its payload.\nFor a webhook, it also shows the decoded body. With --json, each step has its whole value.",
		Args: input.TakesIDs(&a.ids, 1, 1),
		RunE: a.with(func(ctx context.Context, d *database.DB, _ []string) error {
			read := func(s rebase.StepInfo) (json.RawMessage, error) {
				return details.WholeValue(ctx, d.Pool, a.ids[0], string(s.Kind), s.Name, s.At)
			}
			x, err := d.Queue.Explain(ctx, a.ids[0])
			if err != nil {
				return noJob(err, "show", a.ids[0])
			}
			children, err := listing.CountChildren(ctx, d.Pool, a.ids[0])
			if err != nil {
				return err
			}
			return a.PrintExplanation(x, children, read)
		}),
	}
}
