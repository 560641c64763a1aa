package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/notation"
)

// The command adopt turns a copy of a node into a node of its own. Package cluster decides which rows were copied.

const adoptLong = `Deletes the jobs and schedules that the node of --node has copied from another node, and migrates it.
Its workers then start. The command refuses a node that is not a copy. Run it as the schema's owner.

Jobs and schedules that were created after the copy are kept. If the original lacks the newest ones,
they may be new or already deleted there, and the command asks for --copied-at. --timeout limits the
whole deletion.`

func (a *app) adoptCommand() *cobra.Command {
	var adoption bridge.Adoption
	var copiedAt string
	cmd := a.guarded(&cobra.Command{
		Use: "adopt", Short: "Discard the copied jobs of a node that is a copy of another", Long: adoptLong, Args: input.Takes(0, 0),
		Example: "  rebase adopt --citus orders --node group-3",
		PreRunE: func(cmd *cobra.Command, _ []string) error {
			if a.Node == "" {
				return errors.New("--node is missing: set the name of the copy. 'rebase nodes' lists the names")
			}
			at, ok := notation.ParseTime(copiedAt)
			if !ok && cmd.Flags().Changed("copied-at") {
				return input.Invalid("--copied-at", copiedAt, input.WantTime)
			}
			adoption = bridge.Adoption{Node: a.Node, CopiedAt: at}
			return nil
		},
		RunE: a.withCluster(nil, func(ctx context.Context, c *database.Cluster, _ []string) error { return a.adopt(ctx, c, adoption) }),
	})
	cmd.Flags().StringVar(&copiedAt, "copied-at", "", "`time` at which the copy was made, or the standby was promoted")
	return cmd
}

func (a *app) adopt(ctx context.Context, c *database.Cluster, adoption bridge.Adoption) error {
	call := func(dryRun bool) (bridge.Adopted, error) {
		ctx, cancel := context.WithTimeout(ctx, a.timeout)
		defer cancel()
		adoption.DryRun = dryRun
		return bridge.Adopt(ctx, c.Cluster, adoption)
	}
	result, err := call(true)
	if err != nil {
		return err
	}
	verb := "would delete"
	if !a.dryRun {
		if err := a.confirm(ctx, "This will delete "+describeAdopted(result)+"."); err != nil {
			return err
		}
		result, err = call(false)
		if err != nil {
			return err
		}
		verb = "deleted"
	}
	return a.PrintResult(struct {
		Original  string `json:"original"`
		Jobs      int    `json:"jobs"`
		Schedules int    `json:"schedules"`
		Kept      int    `json:"kept"`
		DryRun    bool   `json:"dry_run"`
	}{result.Original, result.Jobs, result.Schedules, result.Kept, a.dryRun}, verb+" "+describeAdopted(result))
}

func describeAdopted(r bridge.Adopted) string {
	return fmt.Sprintf("the copies of %s and %s of node %s (newer and kept: %d)",
		format.Plural(r.Jobs, "job"), format.Plural(r.Schedules, "schedule"), terminal.Clean(r.Original), r.Kept)
}
