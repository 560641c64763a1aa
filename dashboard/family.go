package dashboard

import (
	"context"

	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/selection"
)

// Retries and redrives of parents and children. A preview shows what the action means for the relatives, and has the
// buttons that repair the families.

// familiesOf returns the preview for a retry of the jobs. If the time is over, the page names it as unknown.
func (v *view) familiesOf(ctx context.Context, ids []int64) action.Families {
	f := action.FamiliesOf(ctx, v.Pool, ids)
	_ = v.optional(ctx, "parents and children", f.Err) // the preview has a warning for any other error
	return f
}

// concernsFamily reports whether the preview of the job's retry has a note or a warning.
func (v *view) concernsFamily(ctx context.Context, id int64) bool {
	f := v.familiesOf(ctx, []int64{id})
	return len(f.Notes())+len(f.Warnings()) > 0
}

// harmsFamilies reports whether a redrive of the groups may harm a family. It also reports true if it could not check that.
// The page refreshes itself, so it examines only the newest jobs of its groups. The preview examines all.
func (v *view) harmsFamilies(ctx context.Context, groups []*selection.Group) bool {
	const ofEachGroup, inAll = 5, 50
	var ids []int64
	for _, g := range groups {
		ids = append(ids, g.IDs[:min(len(g.IDs), ofEachGroup)]...)
	}
	f := v.familiesOf(ctx, ids[:min(len(ids), inAll)])
	return f.Harms() || len(f.Warnings()) > 0
}

// Command returns the line for a terminal that takes the step.
func (v *view) Command(s action.Step) string {
	if v.Node != "" {
		s.Args += " --node " + format.ShellWord(v.Node)
	}
	return v.Pool.Schema.Command(s.Args)
}
