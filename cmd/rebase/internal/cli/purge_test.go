package cli_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

// The command purge follows the rules of a worker's retention.

func TestPurgeKeepsTheChildrenOfAParentThatHasNotSucceeded(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	parent := d.enqueue("report", &rebase.EnqueueOptions{Children: []rebase.Item{{Task: "part"}}})
	d.end(d.enqueue("part", &rebase.EnqueueOptions{Parent: parent}), rebase.StatusSucceeded, time.Hour, "")
	require.Contains(t, d.ok("purge", "--older-than", "1m", "--dry-run"), "would delete 0 jobs")
	require.Equal(t, "deleted 0 jobs\n", d.ok("purge", "--older-than", "1m", "--yes"))
	d.end(parent, rebase.StatusSucceeded, time.Hour, "")
	require.Equal(t, "deleted 2 jobs\n", d.ok("purge", "--older-than", "1m", "--yes"))
}

func TestPurgeDeletesTheOthersAndNamesAJobThatCannotBeDeleted(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.ended(10, "t", rebase.StatusSucceeded, time.Hour)
	d.exec(`create table receipts (job bigint references rebase.jobs); insert into receipts values (4)`)
	r := d.run("purge", "--older-than", "1m", "--yes")
	require.Equal(t, "deleted 9 jobs\n", r.out)
	require.Equal(t, 1, r.code)
	require.Regexp(t, `job 4: .*receipts`, r.err)
}

func TestPurgeSaysThatItDoesNotCallTheArchiveOfTheQueue(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.ended(1, "t", rebase.StatusSucceeded, time.Hour)
	require.NotContains(t, d.ok("purge", "--older-than", "1m", "--dry-run"), "Archive")
	d.exec(`insert into rebase.retention_policy (succeeded, failed, archive) values ('3 days', '30 days', true)`)
	require.Contains(t, d.ok("purge", "--older-than", "1m", "--dry-run"), "without calling the Archive")
	require.Contains(t, d.confirmAfter(func() {}, "purge", "--older-than", "1m").err, "without calling the Archive")
}
