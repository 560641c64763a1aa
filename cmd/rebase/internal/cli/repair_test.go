package cli_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

func TestMarkSucceededLetsASequenceContinue(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	for range 4 {
		d.enqueue("order", &rebase.EnqueueOptions{Sequence: "s"})
	}
	d.end(1, rebase.StatusFailed, time.Minute, "boom")
	require.Equal(t, "would mark job 1 as succeeded\n", d.ok("mark-succeeded", "1", "--dry-run"))
	require.Contains(t, d.fails(5, "mark-succeeded", "1", "2"), "This will mark 2 jobs as succeeded.")
	require.Zero(t, d.count(`status = 'succeeded'`))

	require.Equal(t, "marked job 2 as succeeded\nmarked job 1 as succeeded\n", d.ok("mark-succeeded", "1", "2", "--yes", "--reason", "by hand"),
		"the end of job 1 must not start job 2")
	require.Regexp(t, `(?s)was marked as succeeded.*history.*marked +by hand`, d.ok("show", "1"))
	d.drain("order", order(time.Hour))
	require.Equal(t, 1, d.job(3).Runs)

	d.ok("cancel", "4")
	require.Contains(t, d.fails(4, "mark-succeeded", "4"), "job 4 is cancelled")
	require.Contains(t, d.fails(3, "mark-succeeded", "9"), "there is no job 9")
}

func TestMarkSucceededWarnsIfTheJobHasAlreadyRun(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("order", nil)
	d.enqueue("order", nil)
	d.end(1, rebase.StatusSucceeded, time.Minute, "")
	late := d.run("mark-succeeded", "1")
	require.Zero(t, late.code)
	require.Contains(t, late.err, "warning: job 1 had already run and succeeded")
	for range 2 {
		require.Equal(t, result{out: "marked job 2 as succeeded\n"}, d.run("mark-succeeded", "2"))
	}
}

func TestEditChangesOnlyWhatItIsGiven(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("order", nil)
	d.drain("order", order(time.Hour))
	require.Equal(t, "edited job 1\n", d.ok("edit", "1", `{"n": 1}`))
	require.Contains(t, d.fails(2, "edit", "1"), "pass a payload, - to read it from standard input, or --forget-step")
	require.Contains(t, d.fails(2, "edit", "1", `{'n': 2}`), "double quotation marks")
	require.Contains(t, d.fails(2, "edit", "1", "", "--forget-step", "charge"), "payload")
	require.Contains(t, d.fails(2, "edit", "1", "2", "--forget-step", "chrage"), `--forget-step: the job has no step "chrage"`)
	require.Contains(t, d.fails(3, "edit", "9", "2"), "there is no job 9")
	require.Contains(t, d.ok("show", "1"), "ch_1")

	d.stdin = `{"n": 3}`
	r := d.run("edit", "1", "--forget-step", "charge", "--json")
	require.Equal(t, result{out: `{"id":1,"done":true,"dry_run":false,"error":null}` + "\n"}, r)
	require.JSONEq(t, `{"n": 1}`, string(d.job(1).Payload))
	require.NotContains(t, d.ok("show", "1"), "ch_1")

	require.Contains(t, d.fails(2, "edit", "1"), "pass a payload")
	d.ok("edit", "1", "-")
	require.JSONEq(t, `{"n": 3}`, string(d.job(1).Payload))
	d.ok("cancel", "1")
	require.Contains(t, d.fails(4, "edit", "1", "-"), "job 1 is cancelled")
}

func TestRedriveNamesEachJobThatItLeaves(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	keyed := &rebase.EnqueueOptions{IdempotencyKey: "k"}
	d.end(d.enqueue("order", keyed), rebase.StatusFailed, time.Minute, "boom")
	d.enqueue("order", keyed)
	r := d.run("redrive", "--yes")
	require.Equal(t, "redriven 0 of 1 dead letter\n", r.out)
	require.Regexp(t, `^rebase: left job 1: job 2 has its idempotency key\nnote: for job 1: a newer job has the key`, r.err)
	require.Zero(t, r.code)
	require.JSONEq(t, `{"matched":1,"redriven":0,"dry_run":false,"left":[{"id":1,"reason":"key_taken","other":2}]}`, d.run("redrive", "--yes", "--json").out)
}

func TestADryRunOfEditChecksTheEditAndChangesNothing(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("order", nil)
	d.drain("order", order(time.Hour))
	before := d.job(1)
	r := d.run("edit", "1", `{"n": 1}`, "--forget-step", "charge", "--lane", "urgent", "--delay", "0s", "--dry-run")
	require.Equal(t, "would edit job 1\n", r.out)
	require.Contains(t, r.err, `this forgets "charge"`)
	require.JSONEq(t, `{"id":1,"done":false,"dry_run":true,"error":null}`, d.ok("edit", "1", "2", "--dry-run", "--json"))
	require.Equal(t, before, d.job(1))
	require.Contains(t, d.ok("show", "1"), "ch_1")

	require.Contains(t, d.fails(2, "edit", "1", "--forget-step", "chrage", "--dry-run"), `the job has no step "chrage"`)
	require.Contains(t, d.fails(3, "edit", "9", "2", "--dry-run"), "there is no job 9")
	d.ok("cancel", "1")
	require.Contains(t, d.fails(4, "edit", "1", "2", "--dry-run"), "job 1 is cancelled")
}
