package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// A change can affect jobs that it does not select, or leave out jobs that it does select. These notes precede the
// question, and are the same with --dry-run.

// noteParents prints what the change means for jobs with unfinished children.
func (a *app) noteParents(c *change, ids ...int64) {
	more := ""
	if len(ids) > 1 {
		more = " The same applies to " + format.Plural(len(ids)-1, "more job") + "."
	}
	switch {
	case c.Action == action.RunNow:
		fmt.Fprintf(a.Err, "note: this starts job %d without waiting for its children.%s\n", ids[0], more)
	case c.Ends != "":
		fmt.Fprintf(a.Err, "note: the children of job %d do not end with it.%s To cancel them:\n  %s\n", ids[0], more, a.Command(fmt.Sprint("cancel --family ", ids[0])))
	}
}

// noteWaits prints that run-now does not end the waits of jobs.
func (a *app) noteWaits(c *change, waits terminal.Waits) {
	if ids := waits.Begun(); c.Action == action.RunNow && len(ids) > 0 {
		fmt.Fprintf(a.Err, "note: a job that sleeps or awaits something runs, and then waits again. This applies to %s. To end a sleep or a wait for a signal, use '%s'\n",
			format.IDs(ids, bulkExamples), a.Schema.Command("signal"))
	}
}

// noteRepeatedSteps prints that a retry does not keep the steps of jobs that have succeeded.
func (a *app) noteRepeatedSteps(ctx context.Context, d *database.DB, c *change, ids []int64) {
	for _, j := range c.among(ctx, d, ids) {
		if j.Status != rebase.StatusSucceeded {
			continue
		}
		if x, err := d.Queue.Explain(ctx, j.ID); err == nil && len(x.Steps) > 0 {
			fmt.Fprintf(a.Err, "note: job %d has succeeded, so it starts from the beginning and repeats all its steps\n", j.ID)
		}
	}
}

// noteEffects prints the jobs that the change starts or cancels. If they cannot be read, the change is still possible.
func (a *app) noteEffects(ctx context.Context, d *database.DB, c *change, ids []int64) {
	if c.Ends == "" || len(ids) == 0 {
		return
	}
	limited, cancel := d.Limit(ctx)
	defer cancel()
	effects, err := listing.EffectsOf(limited, d.Pool, c.Ends, ids)
	c.needed = effects.Needed
	clauses := format.Effects(effects)
	if err != nil && ctx.Err() == nil {
		clauses = append(clauses, format.UnknownEffects)
	}
	a.noteClauses(clauses)
}

// noteClauses prints clauses that complete the sentence "This …".
func (a *app) noteClauses(clauses []string) {
	for _, clause := range clauses {
		fmt.Fprintln(a.Err, "note: this "+terminal.Clean(clause))
	}
}

// noteExpiry prints that the change removes the expiry of jobs, and reports whether it does.
func (a *app) noteExpiry(ctx context.Context, d *database.DB, c *change, ids []int64) bool {
	warnings := c.ExpiryWarnings(ctx, d.Pool, ids)
	a.noteClauses(warnings)
	return warnings != nil
}

// noteFound prints the notes for the jobs of a search, and returns the jobs that will stay.
func (a *app) noteFound(ctx context.Context, d *database.DB, c *change, f *found) (staying listing.Report) {
	if c.Reopens() {
		a.noteFamilies(ctx, d, c, slices.Concat(f.children, f.ids)) // only the first jobs are examined
		f.groups = c.families.InRounds(f.groups)
	}
	if c.Reopens() && len(f.keyed) > 0 {
		staying = a.forecast(ctx, d, c, f.ids)
	}
	if len(f.keyed) > 0 {
		a.noteExpiry(ctx, d, c, slices.DeleteFunc(slices.Clone(f.ids), staying.IDs().Has))
	}
	a.noteEffects(ctx, d, c, f.ids)
	if c.Action == action.Delete && len(f.keyed) > 0 {
		staying, _ = c.keys.Superseding(ctx, d.Pool, f.ids) // the deletion checks again
		staying = slices.DeleteFunc(staying, func(l listing.Left) bool { return c.needed[l.ID] != 0 })
	}
	for _, id := range slices.Sorted(maps.Keys(c.needed)) {
		staying = append(staying, listing.Left{ID: id, Cause: listing.Needed, Other: c.needed[id]})
	}
	return staying
}

// preview prints the notes for a change by ids.
func (a *app) preview(ctx context.Context, d *database.DB, c *change, ids []int64) {
	if c.Ends == "" && c.Action != action.RunNow {
		return
	}
	var changed []int64
	for _, j := range c.among(ctx, d, ids) {
		a.noteJob(ctx, d, c, j)
		changed = append(changed, j.ID)
	}
	a.noteEffects(ctx, d, c, changed)
}

// among returns the jobs that the change accepts. It ignores errors, because the change reports them.
func (c *change) among(ctx context.Context, d *database.DB, ids []int64) (jobs []*rebase.Job) {
	for j, err := range selection.Jobs(ctx, d.Queue, rebase.Filter{IDs: rebase.IDs(ids...)}, listing.View{}) {
		if err == nil && c.allowed(j.Status) {
			jobs = append(jobs, j)
		}
	}
	return jobs
}

// noteJob prints what the change means for the job's handler, waits and children.
func (a *app) noteJob(ctx context.Context, d *database.DB, c *change, j *rebase.Job) {
	if c.Action == action.Mark && j.Status == rebase.StatusRunning {
		fmt.Fprintf(a.Err, "note: this interrupts job %d. Other jobs do not wait until its handler has returned\n", j.ID)
	}
	if c.Action == action.RunNow {
		waits := terminal.Waits{}
		_ = d.Waits(ctx, []*rebase.Job{j}, waits) // only for a note
		a.noteWaits(c, waits)
		if action.AwaitsOthers(j) || len(waits.Begun()) > 0 {
			return
		}
	}
	if children, err := listing.CountChildren(ctx, d.Pool, j.ID); err == nil && children.Staying(c.Ends).Unfinished() {
		a.noteParents(c, j.ID)
	}
}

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

// noteFamilies prints the notes on relatives and on timeouts, and stores the preview of the relatives in the change.
func (a *app) noteFamilies(ctx context.Context, d *database.DB, c *change, ids []int64) {
	limited, cancel := d.Limit(ctx)
	defer cancel()
	c.families = action.FamiliesOf(limited, d.Pool, ids)
	if ctx.Err() != nil {
		return
	}
	for _, note := range append(c.families.Notes(), action.RepeatNotes(limited, d.Pool, ids)...) {
		fmt.Fprintln(a.Err, "note: "+terminal.Clean(note.Text))
		for _, step := range note.Steps {
			fmt.Fprintln(a.Err, "  "+a.Command(step.Args))
		}
		if note.Runbook != "" {
			fmt.Fprintln(a.Err, "note: see "+note.Runbook)
		}
	}
	a.noteClauses(c.families.Warnings())
}
