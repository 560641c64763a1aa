package cli_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

func TestACommandReportsTheIDsOfItsFilterThatDoNotExist(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	for _, command := range []string{"redrive", "cancel", "delete", "run-now", "restart"} {
		for _, mode := range []string{"--yes", "--dry-run"} {
			r := d.run(command, "--id", "4711", mode)
			require.Equal(t, 3, r.code, command)
			require.Contains(t, r.err, "rebase: "+command+": there is no job 4711\n")
		}
	}
}

func TestARedriveOfAnOldListTakesTheJobsThatStillExist(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.end(d.enqueue("t", nil), rebase.StatusFailed, time.Hour, "boom")
	r := d.run("redrive", "--id", "1,4711", "--yes")
	require.Equal(t, result{code: 3, out: "redriven 1 of 1 dead letter\n", err: "rebase: redrive: there is no job 4711\n"}, r)
	require.Equal(t, "redriven 0 of 0 dead letters\n", d.ok("redrive", "--id", "1", "--yes"), "a job that exists is not missing")
}

func TestTheSearchForMissingIDsLeavesARelativeTimeAsItIs(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.end(d.enqueue("t", nil), rebase.StatusFailed, 3*time.Hour, "boom")
	d.end(d.enqueue("t", nil), rebase.StatusFailed, time.Hour, "boom")
	require.Equal(t, "redriven 1 of 1 dead letter\n", d.ok("redrive", "--id", "1,2", "--finished-after", "2h", "--yes"))
}
