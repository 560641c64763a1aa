package cli_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// family makes a parent with a failed child, and with a child that has a child.
func (d *desk) family() string {
	inner := &rebase.EnqueueOptions{Children: []rebase.Item{{Task: "leaf"}}}
	id := d.enqueue("root", &rebase.EnqueueOptions{Children: []rebase.Item{{Task: "middle", Options: inner}}})
	d.end(d.enqueue("leaf", &rebase.EnqueueOptions{Parent: id}), rebase.StatusFailed, time.Hour, "boom")
	return fmt.Sprint(id)
}

func TestCommandsNameTheChildrenOfAWaitingParent(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	id := d.family()
	require.Contains(t, d.ok("list", "--task", "root"), "after its children")
	shown := d.ok("show", id)
	require.Regexp(t, `children +1 pending, 1 failed`, shown)
	require.NotContains(t, shown, "9999-")
	require.Contains(t, d.ok("show", id, "--json"), `"children":{"failed":1,"pending":1}`)
	require.Contains(t, d.run("run-now", id, "--dry-run").err, "without waiting for its children")
	require.Contains(t, d.run("run-now", "--id", id, "--dry-run").err, "without waiting for its children")
	require.Contains(t, d.run("cancel", id).err, "rebase cancel --family "+id)
}

func TestRunNowStartsAParentBeforeItsChildrenOnlyByItsID(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	id := d.family()
	for _, search := range [][]string{{"--task", "root"}, {"--family", id}, {"--status", "all"}} {
		r := d.run(append([]string{"run-now", "--yes"}, search...)...)
		require.Equal(t, "brought forward 0 of 0 jobs\n", r.out)
		require.Contains(t, r.err, "this leaves out")
	}
	require.Contains(t, d.ok("list", "--task", "root"), "after its children")
	require.Equal(t, "brought forward 1 of 1 job\n", d.run("run-now", "--id", id, "--yes").out)
	other := d.family()
	require.Equal(t, "brought forward job "+other+"\n", d.run("run-now", other).out)
	require.NotContains(t, d.ok("list", "--task", "root"), "after its children")
}

func TestCommandsSelectAFamily(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	id := d.family()
	d.family()
	require.Contains(t, d.fails(2, "cancel", "--family", "0", "--yes"), "--family")
	require.Contains(t, d.fails(2, "cancel", "--family", id, "--limit", "1", "--yes"), "--limit")
	require.Equal(t, result{out: "cancelled 3 of 3 jobs\n"}, d.run("cancel", "--family", id, "--yes"))
	require.Equal(t, "deleted 4 of 4 jobs\n", d.ok("delete", "--family", id, "--yes"))
	require.Equal(t, 3, d.count("status = 'pending'"))
}

// The slot of a running job would start one of the others.
func TestCancelEndsRunningJobsLast(t *testing.T) {
	t.Parallel()
	for _, selection := range []string{"family", "task", "ids"} {
		t.Run(selection, func(t *testing.T) {
			t.Parallel()
			d := newDesk(t)
			r := harness.NewRigOn(t, d.pool)
			args := []string{"cancel", "--yes"}
			switch selection {
			case "family":
				root := d.enqueue("document", &rebase.EnqueueOptions{Children: slices.Repeat([]rebase.Item{{Task: "chunk"}}, 1200)})
				args = append(args, "--family", harness.Itoa(root))
			case "task":
				r.EnqueueMany("chunk", 1200, nil)
				args = append(args, "--task", "chunk")
			case "ids":
				for _, id := range r.EnqueueMany("chunk", 3, nil) {
					args = append(args, harness.Itoa(id))
				}
			}
			first := harness.Ask[int64](r, `select min(id) from rebase.jobs where task = 'chunk'`)
			r.Claimed(first)
			d.ok(args...)
			require.Zero(t, r.Count(`finished_at is null`))
			require.Zero(t, r.Count(`finished_at > (select finished_at from rebase.jobs where id = $1)`, first))
		})
	}
}
