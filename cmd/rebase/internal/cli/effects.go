package cli

import (
	"context"
	"fmt"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
)

// A change can affect jobs that it does not select, or leave out jobs that it does select. These notes precede the question, and are
// the same with --dry-run.

// ends reports whether the change ends jobs without a success.
func (c change) ends() bool { return c.name == "cancel" || c.name == "delete" }

// releases reports whether the change can start the jobs that wait for a changed one.
func (c change) releases() bool { return c.ends() || c.name == markName }

// awaitsOthers reports whether a job is parked for its Sequence or After. Queue.RunNow does not start it.
func awaitsOthers(j *rebase.Job) bool { return j.Parked() && !j.WaitsForChildren() }

// noteParents prints what the change means for jobs with unfinished children.
func (a *app) noteParents(c change, ids ...int64) {
	more := ""
	if len(ids) > 1 {
		more = " The same applies to " + terminal.Plural(len(ids)-1, "more job") + "."
	}
	switch {
	case c.name == "run-now":
		fmt.Fprintf(a.Err, "note: this starts job %d without waiting for its children.%s\n", ids[0], more)
	case c.releases():
		fmt.Fprintf(a.Err, "note: the children of job %d do not end with it.%s To cancel them:\n  %s cancel --family %[1]d\n", ids[0], more, a.Program())
	}
}

// noteParked prints the number of jobs that run-now has left out.
func (a *app) noteParked(ids map[int64]bool) {
	if len(ids) > 0 {
		fmt.Fprintf(a.Err, "note: this leaves out %s that must wait for a sequence or for other jobs\n", terminal.Plural(len(ids), "job"))
	}
}

// noteWaits prints that run-now does not end the waits of jobs.
func (a *app) noteWaits(c change, waits terminal.Waits) {
	if ids := waits.Begun(); c.name == "run-now" && len(ids) > 0 {
		fmt.Fprintf(a.Err, "note: a job that sleeps or awaits something runs, and then waits again. This applies to %s. To end a sleep or a wait for a signal, use 'rebase signal'\n",
			terminal.IDs(ids, bulkExamples))
	}
}

// noteDependents prints the jobs that a worker cancels because of the change. If they cannot be read, the change is still possible.
func (a *app) noteDependents(ctx context.Context, d *database.DB, c change, ids []int64) {
	if !c.ends() || len(ids) == 0 {
		return
	}
	dependents, capped, err := d.Dependents(ctx, ids)
	if err != nil && ctx.Err() == nil {
		fmt.Fprintln(a.Err, "note: this also cancels any jobs that wait for these with After; they could not be counted")
	}
	if len(dependents) == 0 {
		return
	}
	number := terminal.Plural(len(dependents), "job")
	if capped {
		number = "at least " + number
	}
	fmt.Fprintf(a.Err, "note: this also cancels %s that can only run after a success: %s\n", number, terminal.IDs(dependents, bulkExamples))
}
