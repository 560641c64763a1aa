package cli_test

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/cli"
)

// drain runs the due jobs of a task, and makes the jobs due that waited for them.
func (d *desk) drain(task string, h rebase.Handler) {
	d.t.Helper()
	w := rebase.NewWorker(d.q, &rebase.WorkerOptions{Name: "mail"})
	w.Register(task, h, nil)
	_, err := w.RunOnce(d.t.Context())
	require.NoError(d.t, err)
}

func succeed(context.Context, *rebase.Job) error { return nil }
func die(context.Context, *rebase.Job) error     { return rebase.Permanent(io.ErrClosedPipe) }

// ordered enqueues the sequence 1, 2, the job 3 after both, and the job 4 after that one. Job 1 has its turn.
func ordered(t *testing.T) *desk {
	d := newDesk(t)
	d.ok("enqueue", "t", "null", "--sequence", "account-7")
	d.ok("enqueue", "t", "null", "--sequence", "account-7")
	d.ok("enqueue", "t", "null", "--after", "1,2")
	d.ok("enqueue", "t", "null", "--after", "3")
	d.drain("other", succeed)
	return d
}

func TestListAndShowNameWhatAParkedJobWaitsFor(t *testing.T) {
	t.Parallel()
	d := ordered(t)
	out := d.ok("list")
	require.Regexp(t, `(?m)^ 2  pending  t +account-7 +0/3  in its turn$`, out)
	require.Regexp(t, `(?m)^ 3  pending  t +0/3  after jobs 1, 2$`, out)
	require.Equal(t, []int64{1, 2}, ids(decode[row](t, d.ok("list", "--sequence", "account-7", "--json"))))
	require.Regexp(t, `sequence +account-7\nwaits for +1\n`, d.ok("show", "2"))
	require.Regexp(t, `"run_at":null,.*"sequence":null,"after":\[1,2\],"parked":true,.*"waits_for":\[1,2\]`, d.ok("show", "3", "--json"))
	require.Regexp(t, `(?m)^TASK +READY +SCHEDULED +PARKED .*\nt +1 +3 +3 `, d.ok("stats"))
	d.ok("cancel", "4")
	for _, args := range [][]string{{"list", "--status", "all"}, {"show", "2"}, {"show", "4"}, {"stats"}} {
		require.NotRegexp(t, `9999-|292y`, d.ok(args...)+d.ok(append(args, "--json")...), args)
	}
}

func TestEnqueueNamesTheFlagOfAnInvalidCondition(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	require.Regexp(t, `(?m)^rebase: --after: .*404`, d.fails(2, "enqueue", "t", "null", "--after", "404"))
	require.Contains(t, d.fails(2, "enqueue", "t", "null", "--after", ""), "--after")
	require.Contains(t, d.fails(2, "enqueue", "t", "null", "--sequence", strings.Repeat("s", 256)), "--sequence")
	require.Zero(t, d.count("true"))
}

func TestRunNowAndItsPreviewLeaveOutParkedJobs(t *testing.T) {
	t.Parallel()
	d := ordered(t)
	d.ok("enqueue", "t", "null", "--delay", "1h")
	for _, mode := range []string{"--dry-run", "--yes"} {
		require.Contains(t, d.fails(4, "run-now", "2", mode), `waits in sequence "account-7" behind job 1`)
		r := d.run("run-now", "--task", "t", mode, "--json")
		require.Contains(t, r.out, `"matched":1,`)
		require.Contains(t, r.err, "leaves out 3 jobs")
	}
	require.Equal(t, 2, d.count("run_at <= now()"))
}

func TestCancelAndDeleteNameTheJobsThatEndWithThem(t *testing.T) {
	t.Parallel()
	d := ordered(t)
	const note = "note: this also cancels 2 jobs that can only run after a success: 3, 4\n"
	for _, verb := range []string{"cancel", "delete"} {
		require.Equal(t, note, d.run(verb, "2", "--dry-run").err)
		require.Contains(t, d.fails(5, verb, "1", "2"), note, "before the question")
		require.Contains(t, d.fails(5, verb, "--sequence", "account-7"), note)
		require.NotContains(t, d.run(verb, "--task", "t", "--dry-run").err, "note", "they are selected")
	}
	d.end(1, rebase.StatusSucceeded, time.Hour, "")
	d.drain("other", succeed)
	require.Empty(t, d.run("delete", "1").err, "it has succeeded")
	require.Equal(t, note, d.run("cancel", "2").err)
	d.drain("other", succeed)
	require.Equal(t, 3, d.count("status = 'cancelled'"))
}

// The end of a job starts the next one of its sequence, so the last job must end first, even if there are several batches.
func TestCancellingALongSequenceStartsNoneOfItsJobs(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.exec(`select count(*) from rebase.enqueue_many((select jsonb_agg('{"task": "t", "sequence": "s"}'::jsonb) from generate_series(1, 1100)))`)
	d.ok("cancel", "--sequence", "s", "--yes")
	require.False(t, d.job(1).FinishedAt.Before(*d.job(1100).FinishedAt))
	require.Equal(t, "redriven 1,100 of 1,100 jobs\n", d.ok("redrive", "--status", "cancelled", "--yes"))
	require.False(t, d.job(1100).UpdatedAt.Before(d.job(1).UpdatedAt))
}

func TestStatsShowsABlockedSequenceAndPurgeKeepsItsDeadLetter(t *testing.T) {
	t.Parallel()
	d := ordered(t)
	d.drain("t", die)
	require.Regexp(t, `(?m)^account-7 +t +1  \S+ ago +rebase redrive --id 1$`, d.ok("stats"))
	require.Regexp(t, `"parked":3,"blocked_sequences":1,"symptoms":{.*"stalled":true.*"blocked":\[{"sequence":"account-7","id":1,"task":"t","since":"20.*","waiting":1}`, d.ok("stats", "--json"))
	require.Contains(t, d.ok("watch", "--count", "1"), " parked=3 blocked_sequences=1")
	require.Equal(t, "deleted 0 jobs\n", d.ok("purge", "--status", "failed", "--older-than", "1us", "--yes"))
	d.ok("retry", "1")
	require.NotContains(t, d.ok("stats"), "BLOCKED")
}

func TestALaneHasTheDeclaredRateUntilOneIsSet(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	w := rebase.NewWorker(d.q, nil)
	w.Register("t", succeed, &rebase.TaskOptions{Rate: rebase.Rate{Jobs: 100, Per: time.Minute}, LaneRate: rebase.Rate{Jobs: 5, Per: time.Minute}})
	d.work(w)
	d.until("the worker has declared its rates", func() bool { return strings.Contains(d.ok("stats"), "(each)") })
	require.Equal(t, "changed the limits of lane acme of task t\nbefore  5/min (declared by the workers)\nafter   2/h (ada)\n",
		d.ok("limit", "t", "--lane", "acme", "--rate", "2/hour", "--reason", "ada", "--yes"))
	require.Regexp(t, `\nt +100/min  declared.*\nt +\(each\) +5/min +declared.*\nt +acme +2/h +ada\n`, d.ok("limit", "t"))
	require.Regexp(t, `"lane_rate":{"jobs":5,"per_seconds":60.*"lane":"acme","slots":null,"rate":{"jobs":2,"per_seconds":3600`, d.ok("limit", "t", "--json"))

	d.ok("pause", "t", "--lane", "bolt")
	require.Regexp(t, `\nt +bolt +5/min +declared.*\nt +bolt +paused `, d.ok("limit", "t", "--lane", "bolt"))
}

// answer is standard input. It calls a function between the question and the answer.
type answer func()

func (a answer) Read(p []byte) (int, error) {
	a()
	return copy(p, "yes\n"), nil
}

func TestDeletingAFamilyByStatusesLeavesAJobThatWasRetriedMeanwhile(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	root := d.family()
	d.ok("cancel", "--family", root, "--yes")
	failed := decode[row](t, d.ok("list", "--status", "failed", "--json"))[0].ID
	var out strings.Builder
	s := d.streams(&out, io.Discard)
	var retried result
	s.InTTY, s.In = true, answer(func() { retried = d.run("retry", fmt.Sprint(failed)) })
	require.Zero(t, cli.Run(t.Context(), []string{"delete", "--family", root, "--status", "failed,cancelled"}, s))
	require.Zero(t, retried.code)
	require.Equal(t, "deleted 3 of 4 jobs\n", out.String())
	require.Equal(t, rebase.StatusPending, d.job(failed).Status)
}

func TestThePreviewOfALongChainIsALowerBound(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	id := d.enqueue("t", nil)
	for range 101 {
		id = d.enqueue("t", &rebase.EnqueueOptions{After: []int64{id}})
	}
	require.Contains(t, d.run("cancel", "1", "--dry-run").err, "at least 100 jobs that can only run after a success: 2, 3, 4, 5, 6, 7, 8, 9, 10, 11 and 90 more")
}
