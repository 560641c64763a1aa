package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/rebasejobs/rebase/internal/display/action"
)

// The commands retry and redrive change only the selected jobs. Before they do, they print what that means for the
// parents and children of these jobs, and the commands that repair the families.

// noteCancelled prints how to select the cancelled jobs of a family in which redrive has found no dead letters.
func (a *app) noteCancelled(ctx context.Context, s *search) {
	if s.Filter.Family == 0 || slices.Contains(s.flags.Wanted(), string(rebase.StatusCancelled)) {
		return
	}
	ctx, cancel := s.DB.Limit(ctx)
	defer cancel()
	n, err := s.DB.Queue.Count(ctx, rebase.Filter{Family: s.Filter.Family, Status: rebase.StatusCancelled})
	if err == nil && n[rebase.StatusCancelled] > 0 {
		fmt.Fprintln(a.Err, "note: the family has cancelled jobs. To select them, add --status cancelled")
	}
}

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
		if note.Runbook != "" {
			fmt.Fprintln(a.Err, "note: see "+note.Runbook)
		}
	}
	for _, clause := range c.families.Warnings() {
		fmt.Fprintln(a.Err, "note: this "+clause)
	}
}
