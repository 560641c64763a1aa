package cli

import (
	"context"
	"fmt"

	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/rebasejobs/rebase/internal/display/action"
)

// The commands retry and redrive change only the selected jobs. Before they do, they print what that means for the
// parents and children of these jobs, and the commands that repair the families.

// noteFamilies prints the notes, and stores the preview in the change.
func (a *app) noteFamilies(ctx context.Context, d *database.DB, c *change, ids []int64) {
	limited, cancel := d.Limit(ctx)
	defer cancel()
	c.families = action.FamiliesOf(limited, d.Pool, ids)
	if ctx.Err() != nil {
		return
	}
	for _, note := range c.families.Notes() {
		fmt.Fprintln(a.Err, "note: "+terminal.Clean(note.Text))
		for _, step := range note.Steps {
			fmt.Fprintln(a.Err, "  "+a.Command(step.Args))
		}
	}
	for _, clause := range c.families.Warnings() {
		fmt.Fprintln(a.Err, "note: this "+clause)
	}
}
