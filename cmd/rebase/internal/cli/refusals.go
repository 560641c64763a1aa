package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/rebasejobs/rebase/internal/display/action"
)

// If the state of a job does not allow a change, a note names the commands that reach the operator's aim. None of them
// cancels a job, or runs one again that has succeeded.

func (a *app) noteNextStep(ctx context.Context, d *database.DB, c *change, err error) {
	state, ok := errors.AsType[*rebase.StateError](err)
	if !ok {
		return
	}
	job, err := d.Queue.Job(ctx, state.ID)
	if err != nil || job.Status != state.Status {
		return
	}
	if c.Action == action.Edit && job.Status == rebase.StatusSucceeded {
		fmt.Fprintf(a.Err, "note: job %d needs no repair, because it has succeeded. Running it again repeats all its work\n", job.ID)
	}
	aim, commands := nextStep(c.Action, job)
	if aim != "" {
		fmt.Fprintf(a.Err, "note: %s:\n", aim)
	}
	for _, command := range commands {
		fmt.Fprintf(a.Err, "  %s\n", a.Command(command))
	}
}

// nextStep returns the advice for a job that an action has refused, or "" if there is none.
func nextStep(refused *action.Action, j *rebase.Job) (aim string, commands []string) {
	on := func(command string) string { return fmt.Sprint(command, " ", j.ID) }
	pause, resume := terminal.Line("pause", j.Task), terminal.Line("resume", j.Task)
	redrive := terminal.Redrive(j.ID, j.Status)
	running := j.Status == rebase.StatusRunning
	switch {
	case running && refused == action.Mark:
		return "to interrupt the job and mark it, without running it again", []string{on(refused.Name) + " --force"}
	case running && refused == action.Edit, running && refused == action.Delete:
		return "postpone the job by ten minutes, and then repeat this command", []string{on("restart") + " --delay 10m"}
	case running:
		return "to interrupt the job and run it again", []string{on("restart")}
	case j.Parked():
		return "to see what the job waits for", []string{on("show")}
	case j.Status == rebase.StatusPending:
		return "to make the job due now", []string{on("run-now")}
	case refused == action.Cancel && j.Status == rebase.StatusFailed:
		return "to see what deleting the dead letter would do", []string{on("delete") + " --dry-run"}
	case refused == action.Cancel, j.Status == rebase.StatusSucceeded:
		return "", nil
	case refused == action.Mark:
		return "these commands mark the job without running it, but do not undo the effects of its cancellation",
			[]string{pause, redrive + " --yes", on(refused.Name), resume} // a question would read the next pasted line
	case refused == action.Edit:
		return "to run the job again with the change" + caveatOfRedrive(j) + ", use these commands, repeat the edit, and then resume the task",
			[]string{pause, redrive}
	}
	return "to run the job again" + caveatOfRedrive(j), []string{redrive}
}

// caveatOfRedrive returns a clause with the effects of a redrive that an operator may not expect.
func caveatOfRedrive(j *rebase.Job) string {
	if j.Status == rebase.StatusCancelled {
		return ", which can be out of order and does not undo the effects of its cancellation"
	}
	return ""
}
