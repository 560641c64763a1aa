package cli_test

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

var printedRerun = regexp.MustCompile(`(?m)rebase ((?:retry|redrive) .*)$`)

// An operator may paste a command twice, or after a colleague has repaired its job.
func TestNoPrintedCommandRunsASucceededJobAgain(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("t", &rebase.EnqueueOptions{Sequence: "s"})
	d.enqueue("t", &rebase.EnqueueOptions{Sequence: "s"})
	d.enqueue("other", nil)
	d.drain("t", die)
	d.ok("cancel", "3")
	var commands []string
	for _, args := range []string{"health", "stats", "restart 1", "run-now 1", "restart 3", "mark-succeeded 3", "edit 3 --lane l"} {
		r := d.run(strings.Fields(args)...)
		printed := printedRerun.FindAllStringSubmatch(r.out+r.err, -1)
		require.NotEmpty(t, printed, "%s: %s", args, r.out+r.err)
		for _, m := range printed {
			commands = append(commands, m[1])
		}
	}

	d.exec(`update rebase.jobs set status = 'succeeded', dead = false, finished_at = $1 where id <> 2`, time.Now().Add(-time.Minute))
	for _, command := range commands {
		d.run(append(strings.Fields(command), "--yes")...)
		require.Equal(t, rebase.StatusSucceeded, d.job(1).Status, command)
		require.Equal(t, rebase.StatusSucceeded, d.job(3).Status, command)
	}
	for _, args := range []string{"restart 1", "run-now 1", "edit 1 --lane l"} {
		require.NotRegexp(t, printedRerun, d.fails(4, strings.Fields(args)...))
	}
	require.Equal(t, "retried job 1\n", d.ok("retry", "1"), "the operator can still ask for it")
}

func TestARefusalNamesTheRedriveForTheStatusOfItsJob(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.ended(1, "t", rebase.StatusFailed, time.Hour)
	d.ended(1, "t", rebase.StatusCancelled, time.Hour)
	const caveat = ", which can be out of order and does not undo the effects of its cancellation"
	for args, note := range map[string]string{
		"restart 1": "note: to run the job again:\n  rebase redrive --id 1\n",
		"restart 2": "note: to run the job again" + caveat + ":\n  rebase redrive --id 2 --status cancelled\n",
		"edit 2 --lane l": "with the change" + caveat + ", use these commands, repeat the edit, and then resume the task:\n" +
			"  rebase pause t\n  rebase redrive --id 2 --status cancelled\n",
		"mark-succeeded 2": "  rebase pause t\n  rebase redrive --id 2 --status cancelled --yes\n  rebase mark-succeeded 2\n  rebase resume t\n",
	} {
		require.Contains(t, d.fails(4, strings.Fields(args)...), note)
	}
}
