package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/exit"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// The commands retry, restart, cancel, delete and run-now change jobs by id. Each id has its own transaction. If one
// fails, the command reports the id and continues with the others. Except retry, these commands also take a filter
// instead of ids: see bulk.go.

// A change is one of these commands: an action with its words and its flags.
type change struct {
	*action.Action
	action.Options
	verb, done string          // "bring forward", "brought forward"
	force      bool            // mark-succeeded also takes running jobs
	keys       listing.Keys    // of retry and redrive
	families   action.Families // their latest preview
	needed     map[int64]int64 // of delete; see listing.Effects
	outdated   listing.IDSet   // the jobs that have changed during the question

	removesExpiry bool // of a job that the arguments name
}

// allowed reports whether the library allows the change for a job with this status.
func (c *change) allowed(s rebase.Status) bool {
	forced := c.force && s == rebase.StatusRunning
	return c.Changes(s) || string(s) == c.Repeats || forced
}

// complement returns the words that follow the jobs in a sentence.
func (c *change) complement() string {
	if c.Action == action.Mark {
		return " as succeeded"
	}
	return ""
}

func (a *app) retryCommand() *cobra.Command {
	c := &change{Action: action.Retry, verb: "retry", done: "retried"}
	return a.guarded(&cobra.Command{
		Use: "retry ID...", Short: "Make finished jobs pending again",
		Long: `Makes finished jobs pending again, so that they run immediately. Use it for dead letters after you
have fixed their cause. The jobs keep their ids and histories, and get all their attempts back.
A dead letter keeps a later time that edit has given it. The jobs no longer expire.
On a terminal, retry asks before it removes an expiry, and before it runs a job that has succeeded,
a parent without its failed children, or a child whose failure its parent has already handled.
It takes the jobs in the given order, so name the oldest job of an idempotency key first.

If there is more than one job, the command asks for confirmation. For many jobs, use redrive.`,
		Args: input.TakesIDs(&a.ids, 1, -1),
		RunE: a.with(func(ctx context.Context, d *database.DB, _ []string) error { return a.change(ctx, d, c) }),
	})
}

const cancelLong = `Cancels jobs that have not ended. If a job is running, its handler's context ends a moment later.
Cancelling a cancelled job is not an error. To run a hanging job again, use restart instead.

A cancellation starts the next job of a sequence, cancels the jobs that wait with After, and reaches
the subscribers of Task.Cancelled. A retry undoes none of this.` + effectsLong

const effectsLong = `

The command first names the other jobs that it will start or cancel. To see them without a
change, pass --dry-run.`

func (a *app) cancelCommand() *cobra.Command {
	c := &change{Action: action.Cancel, verb: "cancel", done: "cancelled"}
	cmd := a.bulkCommand(c, &cobra.Command{Short: "Cancel jobs that have not ended", Long: cancelLong,
		Example: "  rebase cancel 17\n  rebase cancel --task send-receipt --lane customer-7 --reason 'sent twice'"})
	cmd.Flags().StringVar(&c.Reason, "reason", "", "reason, which becomes the job's last error")
	input.AllowEmpty(cmd, "reason")
	return cmd
}

const deleteLong = `Deletes jobs that are not running, with their histories. For the old jobs of all tasks, use purge.
If a job has not succeeded, the jobs that wait for it with After are cancelled.
A child that has succeeded stays while its parent needs it, unless you also delete that parent.
If flags select the jobs, one success also stays for an older dead letter with the same key.` + effectsLong

func (a *app) deleteCommand() *cobra.Command {
	c := &change{Action: action.Delete, verb: "delete", done: "deleted"}
	return a.bulkCommand(c, &cobra.Command{Short: "Delete jobs that are not running", Long: deleteLong,
		Example: "  rebase delete 17\n  rebase delete --lane customer-7 --status succeeded,cancelled"})
}

const runNowLong = `Makes pending jobs due immediately. They may be scheduled for later, or wait for their next attempt.
Jobs that are already due do not change, and neither do jobs that wait for their turn in a sequence
or for the jobs of After. A parent starts before its children have ended only if you pass its id.`

func (a *app) runNowCommand() *cobra.Command {
	c := &change{Action: action.RunNow, verb: "bring forward", done: "brought forward"}
	return a.bulkCommand(c, &cobra.Command{Short: "Bring scheduled jobs and retries forward", Long: runNowLong,
		Example: "  rebase run-now 17\n  rebase run-now --task send-invoice --error 'connection refused'"})
}

// runNow brings one job forward. If Queue.RunNow skips the job, the error names the reason.
func (c *change) runNow(ctx context.Context, d *database.DB, id int64) error {
	n, err := d.Queue.RunNow(listing.WithReport(ctx, new(listing.Report)), rebase.Filter{IDs: rebase.IDs(id)})
	if err != nil || n > 0 {
		return err
	}
	if err := c.check(ctx, d, id); err != nil {
		return err
	}
	x, err := d.Queue.Explain(ctx, id)
	if err == nil && x.Job.Status == rebase.StatusPending && x.Job.RunAt.After(x.At) {
		return fmt.Errorf("run-now: job %d is locked by another session: try again", id)
	}
	return err
}

func (a *app) change(ctx context.Context, d *database.DB, c *change) (err error) {
	ids := a.ids
	a.preview(ctx, d, c, ids)
	if c.Reopens() {
		c.keys.Retried = ids
		a.noteReversed(a.forecast(ctx, d, c, ids), ids)
		a.noteFamilies(ctx, d, c, ids)
		a.noteRepeatedSteps(ctx, d, c, ids)
	}
	c.removesExpiry = a.noteExpiry(ctx, d, c, ids)
	if question := a.question(ctx, d, c, ids); question != "" {
		if c.outdated, err = a.confirmFor(ctx, d, c, ids, question); err != nil {
			return err
		}
	}
	if c.Ends != "" && len(ids) > 1 {
		if ids, err = listing.SortForEnding(ctx, d.Pool, ids, 0); err != nil {
			return err
		}
	}
	code := exit.OK
	for _, id := range ids {
		err := a.changeOne(ctx, d, c, id)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err := a.report(ctx, d, c, id, err); err != nil {
			return err
		}
		if err != nil && code == exit.OK {
			code = exit.Code(err)
		}
	}
	return reported(code)
}

// confirmFor asks a question about jobs, and returns those that have changed before the answer.
func (a *app) confirmFor(ctx context.Context, d *database.DB, c *change, ids []int64, question string) (listing.IDSet, error) {
	asked, err := d.Now(ctx)
	if err == nil {
		err = a.confirm(ctx, question)
	}
	if err != nil {
		return nil, err
	}
	return c.ChangedSince(ctx, d.Queue, ids, asked)
}

// question returns the question to confirm before the change, or "" if there is none. On a terminal, retrying a job
// that has succeeded must be confirmed, because the id may be mistyped. So must a retry that can harm a family, and
// the removal of an expiry. No other change of one job has a question: a script that a shell has started also has a terminal.
func (a *app) question(ctx context.Context, d *database.DB, c *change, ids []int64) string {
	switch {
	case a.dryRun, a.yes:
		return ""
	case len(ids) > 1:
		return fmt.Sprintf("This will %s %s%s.", c.verb, format.Plural(len(ids), "job"), c.complement())
	case c.removesExpiry && a.InTTY:
		return fmt.Sprintf("This will %s job %d, and remove its expiry.", c.verb, ids[0])
	case c.Action != action.Retry || !a.InTTY:
		return ""
	case c.families.Harms():
		return fmt.Sprintf("This will retry only job %d.", ids[0])
	}
	if job, err := d.Queue.Job(ctx, ids[0]); err != nil || job.Status != rebase.StatusSucceeded {
		return "" // retry reports the error
	}
	return fmt.Sprintf("Job %d has succeeded. This will run it again.", ids[0])
}

func (a *app) changeOne(ctx context.Context, d *database.DB, c *change, id int64) error {
	var err error
	switch left, keyless := c.keys.Leaves(id); {
	case c.outdated.Has(id):
		err = input.Outdated(fmt.Sprintf("job %d has changed", id))
	case keyless && a.dryRun:
		err = &rebase.KeyTakenError{ID: left.Other}
	case c.needed[id] != 0 && a.dryRun:
		err = &rebase.StateError{ID: id, Status: rebase.StatusSucceeded, Operation: c.Name, Parent: c.needed[id]}
	case a.dryRun:
		err = c.check(ctx, d, id)
	case c.Action == action.RunNow:
		err = c.runNow(ctx, d, id)
	case c.force:
		err = a.forceMark(ctx, d, id, c.Reason)
	default:
		err = c.One(ctx, d.Queue, id, c.Options)
	}
	switch {
	case err != nil:
	case c.Action == action.Mark:
		a.warnIfItRan(ctx, d, id)
	case c.Action == action.Restart && !a.dryRun:
		a.noteSilentWorker(ctx, d, id)
	}
	return err
}

// check returns the error that the job's state would cause.
func (c *change) check(ctx context.Context, d *database.DB, id int64) error {
	job, err := d.Queue.Job(ctx, id)
	switch {
	case err != nil:
		return err
	case !c.allowed(job.Status):
		return &rebase.StateError{ID: id, Status: job.Status, Operation: c.Name}
	case c.Action != action.RunNow || !action.AwaitsOthers(job):
		return nil
	}
	x, err := d.Queue.Explain(ctx, id)
	if err != nil {
		return err
	}
	return &exit.ParkedError{Explanation: x}
}

// A changeRecord is the result for one job.
type changeRecord struct {
	ID     int64   `json:"id"`
	Done   bool    `json:"done"`
	DryRun bool    `json:"dry_run"`
	Error  *string `json:"error"`
}

func (a *app) report(ctx context.Context, d *database.DB, c *change, id int64, err error) error {
	text := ""
	if err != nil {
		err = noJob(err, c.Name, id)
		text = a.message(err)
		fmt.Fprintln(a.Err, "rebase: "+terminal.Clean(text))
		a.noteNextStep(ctx, d, c, err)
	}
	if taken, ok := errors.AsType[*rebase.KeyTakenError](err); ok {
		a.noteKeys(c.keys.TakenBy(id, taken.ID))
	}
	if err != nil && !a.JSON {
		return nil
	}
	done := c.done
	if a.dryRun {
		done = "would " + c.verb
	}
	return a.PrintResult(changeRecord{id, err == nil && !a.dryRun, a.dryRun, terminal.OrNull(text)}, fmt.Sprintf("%s job %d%s", done, id, c.complement()))
}

// noJob names the job in an error that reports that it does not exist.
func noJob(err error, command string, id int64) error {
	return exit.Missing(err, "%s: there is no job %d", command, id)
}

// The command restart ends attempts, and no jobs. It therefore starts and cancels no other job.

const restartLong = `Ends the attempts of running jobs, and makes the jobs pending again. Use it if handlers hang. A job
loses no attempt, and keeps its key, its steps, its turn in a sequence and the jobs that wait for it.
It no longer expires.

The next run starts a second after the old handler's context has ended, or when its lease has expired.
Pass --delay if the old handler needs longer to return. If the jobs would hang again, pause their
task first.`

func (a *app) restartCommand() *cobra.Command {
	c := &change{Action: action.Restart, verb: "restart", done: "restarted"}
	cmd := a.bulkCommand(c, &cobra.Command{Short: "Interrupt running jobs, and run them again", Long: restartLong,
		Example: "  rebase restart 17\n  rebase restart --task render-pdf --delay 10m"})
	cmd.Flags().Var((*input.Age)(&c.Delay), "delay", "time from now to the earliest start of the next run")
	return cmd
}

// noteSilentWorker names the remedy if the restarted job waits for a worker that may be dead. The note is advice, so
// errors are ignored.
func (a *app) noteSilentWorker(ctx context.Context, d *database.DB, id int64) {
	job, err := d.Queue.Job(ctx, id)
	if err != nil {
		return
	}
	workers, _ := health.FindWorkers(ctx, d.Pool, []string{job.LockedBy}, nil)
	if len(workers) == 1 && !workers[0].Alive && workers[0].Held > 0 {
		fmt.Fprintf(a.Err, "note: job %d waits for the lease of worker %s, which sends no heartbeat. If that worker is dead, reclaim it\n", id, terminal.Clean(job.LockedBy))
	}
}
