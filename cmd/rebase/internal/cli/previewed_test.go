package cli_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/cli"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// A hesitation is an operator who confirms after something has happened.
type hesitation struct {
	meanwhile func()
	yes       io.Reader
}

func (h hesitation) Read(p []byte) (int, error) {
	h.meanwhile()
	return h.yes.Read(p)
}

func (d *desk) confirmAfter(meanwhile func(), args ...string) result {
	r := d.answerAfter(meanwhile, args...)
	require.Zero(d.t, r.code, r.err)
	return r
}

func (d *desk) answerAfter(meanwhile func(), args ...string) result {
	var out, errs bytes.Buffer
	streams := d.streams(&out, &errs)
	streams.InTTY = true
	streams.ErrTTY = true
	streams.In = hesitation{sync.OnceFunc(meanwhile), strings.NewReader("yes\n")}
	code := cli.Run(d.t.Context(), args, streams)
	return result{code, out.String(), errs.String()}
}

func TestACommandLeavesAJobThatHasEnteredItsFilterSinceTheQuestion(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	early, late := d.enqueue("a", nil), d.enqueue("a", nil)
	d.end(early, rebase.StatusFailed, time.Minute, "boom")
	r := d.confirmAfter(func() { d.end(late, rebase.StatusFailed, time.Minute, "boom") }, "delete", "--error", "boom")
	require.Contains(t, r.out, "deleted 1 of 1 job")
	require.Contains(t, r.err, "left 1 job that had changed or arrived since the question")
	require.Equal(t, rebase.StatusFailed, d.job(late).Status)
}

func TestPurgeDeletesAnOldJobThatBecameUnneededDuringItsQuestionButNoNewerOne(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	old, needed := d.enqueue("a", nil), d.enqueue("a", nil)
	waiter := d.enqueue("a", &rebase.EnqueueOptions{After: []int64{needed}})
	d.end(old, rebase.StatusSucceeded, time.Hour, "")
	d.end(needed, rebase.StatusSucceeded, time.Hour, "")
	r := d.confirmAfter(func() { d.end(waiter, rebase.StatusSucceeded, 0, "") }, "purge", "--older-than", "1m")
	require.Contains(t, r.out, "deleted 2 jobs")
	require.Equal(t, rebase.StatusSucceeded, d.job(waiter).Status)
}

func TestJobsThatALimitOrATimeLeavesOutHaveNotEnteredTheFilter(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.ended(3, "a", rebase.StatusFailed, time.Hour)
	require.NotContains(t, d.confirmAfter(func() {}, "delete", "--task", "a", "--limit", "1").err, "since the question")
	r := d.confirmAfter(func() { d.enqueue("a", nil) }, "delete", "--task", "a", "--created-before", "1us")
	require.NotContains(t, r.err, "since the question")
	require.Equal(t, 1, d.count("true"))
}

func TestACommandChangesOnlyTheJobsOfItsQuestionAndAccountsForEach(t *testing.T) {
	t.Parallel()
	const moved = harness.CrowdEnded + harness.CrowdStarted
	for _, size := range harness.CrowdSizes() {
		for _, c := range []struct {
			command, status string
			missed          int
		}{
			{"cancel", "pending", harness.CrowdEnded}, {"delete", "pending", moved}, {"run-now", "pending", moved}, {"redrive", "failed", moved},
		} {
			t.Run(fmt.Sprint(c.command, size), func(t *testing.T) {
				d := newDesk(t)
				crowd := harness.NewRigOn(t, d.pool).Crowd(size, c.status == "failed")
				r := d.confirmAfter(crowd.Meanwhile, c.command, "--task", "crowd", "--status", c.status, "--timeout", "5m")
				require.Regexp(t, `This will [a-z ]+ `+format.Number(size)+` `, r.err)
				require.Contains(t, r.out, fmt.Sprintf(" %s of %s ", format.Number(size-c.missed), format.Number(size)))
				require.Contains(t, r.err, fmt.Sprintf("left %d jobs that had", c.missed))
				require.Contains(t, r.err, "left 200 jobs that had changed or arrived")
				require.Equal(t, c.command == "cancel", strings.Contains(r.err, "jobs that start or fail before you confirm"))
				crowd.RequireChanged(size-c.missed, size)
			})
		}
	}
}

func TestRestartChangesOnlyTheJobsOfItsQuestionAndAccountsForEach(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	rig := harness.NewRigOn(t, d.pool)
	ids := rig.EnqueueMany("a", 21, nil)
	for _, id := range ids[:20] {
		rig.Claimed(id)
	}
	r := d.confirmAfter(func() {
		rig.Ended(ids[0], rebase.StatusSucceeded)
		rig.Claimed(ids[20])
	}, "restart", "--task", "a", "--json")
	require.JSONEq(t, `{"matched": 20, "restarted": 19, "missed": 1, "dry_run": false}`, r.out)
	require.Contains(t, r.err, "left 1 job that had stopped running")
	require.Equal(t, rebase.StatusRunning, rig.Status(ids[20]))
}

func TestCancelTakesARetryThatStartsDuringItsQuestion(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	rig := harness.NewRigOn(t, d.pool)
	ids := rig.EnqueueMany("a", 2, nil)
	rig.Once("a", &rebase.WorkerOptions{Backoff: harness.At(time.Hour)}, func(context.Context, *rebase.Job) error { return harness.ErrBoom })
	r := d.confirmAfter(func() { rig.Claimed(ids[0]) }, "cancel", "--waits-for", "retry")
	require.Contains(t, r.out, "cancelled 2 of 2 jobs")
}

func TestACancellationOfSequencesStartsNoneOfTheirJobs(t *testing.T) {
	t.Parallel()
	for _, size := range harness.CrowdSizes() {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			d := newDesk(t)
			requireNoStart := harness.NewRigOn(t, d.pool).Sequences(size)
			r := d.confirmAfter(func() {}, "cancel", "--task", "import", "--timeout", "5m")
			require.Contains(t, r.out, fmt.Sprintf("cancelled %[1]s of %[1]s jobs", format.Number(size)))
			requireNoStart()
		})
	}
}

func TestAnOrderThatIsPaidDuringTheQuestionStays(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	pay := harness.NewRigOn(t, d.pool).Orders(20)
	var paid int64
	r := d.confirmAfter(func() { paid = pay() }, "cancel", "--signal", "paid")
	require.Contains(t, r.out, "cancelled 19 of 20 jobs")
	require.Contains(t, r.err, "left 1 job that had ended, or no longer matched the filter")
	require.Equal(t, rebase.StatusPending, d.job(paid).Status)
}

func TestDeleteLeavesANeededChildWhoseParentSucceedsDuringTheQuestion(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	parent := d.fanOut(6)
	d.ended(2, "part", rebase.StatusSucceeded, time.Hour)
	r := d.confirmAfter(func() { d.end(parent, rebase.StatusSucceeded, 0, "") }, "delete", "--task", "part")
	require.Contains(t, r.err, "This will delete 2 jobs")
	require.Contains(t, r.out, "deleted 2 of 8 jobs")
	require.Equal(t, 6, strings.Count(r.err, "still needs it"))
}
