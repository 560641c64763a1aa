package cli_test

// The command delete leaves a child that has succeeded while its parent needs it.

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

// fanOut returns a parent whose children have succeeded, and have the next ids. Their task comes first in a listing.
func (d *desk) fanOut(children int) int64 {
	part := rebase.Item{Task: "part", Options: &rebase.EnqueueOptions{Lane: "acme"}}
	parent := d.enqueue("report", &rebase.EnqueueOptions{Lane: "acme", Children: slices.Repeat([]rebase.Item{part}, children)})
	d.exec(`update rebase.jobs set status = 'succeeded', finished_at = now() where task = 'part'`)
	d.exec(`update rebase.details set ended = true where parent is not null`)
	return parent
}

func TestDeleteAndItsPreviewsLeaveAChildThatItsParentNeeds(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	parent := d.fanOut(2)
	child := fmt.Sprint(parent + 1)
	for _, r := range []result{d.run("delete", child, "--dry-run"), d.run("delete", child)} {
		require.NotZero(t, r.code)
		require.Contains(t, r.err, fmt.Sprintf("its parent, job %d,", parent))
	}
	r := d.run("delete", "--task", "part", "--dry-run")
	require.Contains(t, r.err, "note: this leaves 2 jobs")
	require.Contains(t, r.out, "would delete 0 jobs")
	require.NotContains(t, r.err, "key")
	require.Contains(t, d.ok("delete", "--task", "part"), "deleted 0 of 2 jobs", "there is nothing to confirm")
	require.NotContains(t, d.confirmAfter(func() {}, "delete", "--task", "part").err, "since the question")
	require.Contains(t, d.run("delete", "--task", "part", "--yes").out, "deleted 0 of 2 jobs")
	require.Equal(t, 3, d.count("true"))
}

func TestDeleteTakesSucceededChildrenWithTheirParent(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	parent := d.fanOut(1)
	d.ok("delete", fmt.Sprint(parent+1), fmt.Sprint(parent), "--dry-run")
	d.ok("delete", fmt.Sprint(parent+1), fmt.Sprint(parent), "--yes")
	require.Zero(t, d.count("true"))
	for _, status := range []string{"all", "succeeded,cancelled"} {
		d.end(d.fanOut(1100), rebase.StatusCancelled, 0, "") // more than a batch
		d.okWithoutTimeout("delete", "--lane", "acme", "--status", status, "--yes")
		require.Zero(t, d.count("true"), status)
	}
}

// A search by the time of the end finds the children before their parent, and they fill more than a batch.
func TestDeleteTakesSucceededChildrenThatItFindsBeforeTheirParent(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.end(d.fanOut(1100), rebase.StatusCancelled, 0, "")
	d.okWithoutTimeout("delete", "--finished-after", "24h", "--status", "all", "--yes")
	require.Zero(t, d.count("true"))
}
