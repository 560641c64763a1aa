package cli_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

// The commands that change jobs and tasks: enqueue, retry, cancel, delete, pause, resume.

// The row contains every option.
func TestEnqueueTakesEveryOption(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	out := d.ok("enqueue", "send-mail", `{"to": "ada"}`, "--delay", "2h", "--key", "k", "--lane", "acme", "--meta", "trace=1", "--meta", "by=a=b", "--max-attempts", "7")
	require.Equal(t, "enqueued job 1\n", out)
	j := d.job(1)
	require.JSONEq(t, `{"to": "ada"}`, string(j.Payload))
	require.Equal(t, map[string]string{"trace": "1", "by": "a=b"}, j.Meta)
	require.Equal(t, 7, j.MaxAttempts)
	require.Equal(t, "acme", j.Lane)
	require.WithinDuration(t, j.CreatedAt.Add(2*time.Hour), j.RunAt, time.Second)
	require.Equal(t, "no job enqueued: job 1 has the key\n", d.ok("enqueue", "send-mail", "null", "--key", "k"))
	require.JSONEq(t, `{"id": 1, "duplicate": true}`, d.ok("enqueue", "send-mail", "null", "--key", "k", "--json"))

	d.stdin = `[1, 2]`
	d.ok("enqueue", "sum", "-", "--run-at", "2031-05-06T07:08:09Z")
	require.Equal(t, 1, d.count(`task = 'sum' and payload = '[1, 2]' and run_at = '2031-05-06 07:08:09Z'`))
	require.Equal(t, "note: no live worker serves task nothing\n", d.run("enqueue", "nothing", "null").err)
	require.Equal(t, 1, d.count(`task = 'nothing' and payload = 'null'`))
}

// A job that cannot be stored is a mistake in the command line, and the error names the field.
func TestEnqueueRefusesWhatCantBeStored(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.stdin = strings.Repeat("1", 2<<20+1)
	for _, c := range [][]string{
		{`payload`, "t", "{"},
		{`payload`, "t", `"\u0000"`},
		{`payload "-": is longer than 2,097,152 bytes`, "t", "-"},
		{`task`, "", "null"},
		{`--run-at "tomorrow": want a time`, "t", "null", "--run-at", "tomorrow"},
		{`--run-at "2031-05-06T07:08:09Z": can't be used with --delay`, "t", "null", "--run-at", "2031-05-06T07:08:09Z", "--delay", "1m"},
		{`--max-attempts "0": must be at least 1`, "t", "null", "--max-attempts", "0"},
		{`--meta "x": want NAME=VALUE`, "t", "null", "--meta", "x"},
		{`--meta "x=2": the name occurs twice`, "t", "null", "--meta", "x=1", "--meta", "x=2"},
		{`"5 months" for "--delay"`, "t", "null", "--delay", "5 months"},
		{`lane`, "t", "null", "--lane", strings.Repeat("x", 256)},
		{`--replace: there is no idempotency key`, "t", "null", "--replace"},
		{`--debounce: 5s is given without an idempotency key`, "t", "null", "--debounce", "5s"},
		{`--max-wait: 1m0s is given without Debounce`, "t", "null", "--key", "k", "--max-wait", "1m"},
		{`--expires-in: 20ns is less than a millisecond`, "t", "null", "--expires-in", "20ns"},
		{`must be more than 0`, "t", "null", "--expires-in", "0"},
		{`--unique-for: 24h0m0s is given with Replace or Debounce`, "t", "null", "--key", "k", "--unique-for", "1d", "--replace"},
		{`--parent "0": want the number of a job`, "t", "null", "--parent", "0"},
	} {
		require.Contains(t, d.fails(2, append([]string{"enqueue"}, c[1:]...)...), c[0])
	}
	require.Zero(t, d.count("true"))
}

func TestRetryCancelAndDeleteTellEachJobsFate(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	dead, pending := d.enqueue("t", nil), d.enqueue("t", nil)
	d.end(dead, rebase.StatusFailed, time.Hour, "boom")
	require.Equal(t, "retried job 1\n", d.ok("retry", "1"))
	require.Equal(t, rebase.StatusPending, d.job(dead).Status)
	require.Equal(t, "rebase: retry: job 1 is pending\nnote: to make the job due now:\n  rebase run-now 1\n", d.fails(4, "retry", "1"))

	r := d.run("cancel", "2", "999", "1", "--reason", "withdrawn", "--yes")
	require.Equal(t, result{3, "cancelled job 2\ncancelled job 1\n", "rebase: cancel: there is no job 999\n"}, r)
	require.Equal(t, "withdrawn", d.job(pending).LastError)

	r = d.run("delete", "1", "2", "2", "3", "--yes", "--json")
	require.Equal(t, 3, r.code)
	require.Equal(t, `{"id":1,"done":true,"dry_run":false,"error":null}
{"id":2,"done":true,"dry_run":false,"error":null}
{"id":3,"done":false,"dry_run":false,"error":"delete: there is no job 3"}
`, r.out)
	require.Zero(t, d.count("true"))
}

// A mistyped id may be that of a job that has succeeded. Only a terminal asks for confirmation, because released scripts
// retry such jobs without --yes.
func TestRetryOfASucceededJobAsksAPerson(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	id := d.enqueue("t", nil)
	d.end(id, rebase.StatusSucceeded, time.Hour, "")
	d.terminal, d.stdin = true, "no\n"
	require.Contains(t, d.fails(5, "retry", "1"), "Job 1 has succeeded. This will run it again. Type yes to continue: ")
	require.Equal(t, rebase.StatusSucceeded, d.job(id).Status)
	d.stdin = "yes\n"
	require.Equal(t, "retried job 1\n", d.ok("retry", "1"))

	d.end(id, rebase.StatusFailed, time.Hour, "boom")
	require.Equal(t, result{0, "retried job 1\n", ""}, d.run("retry", "1"), "a dead letter needs no question")
	d.end(id, rebase.StatusSucceeded, time.Hour, "")
	d.terminal, d.stdin = false, ""
	require.Equal(t, "retried job 1\n", d.ok("retry", "1"))
}

// All times on the command line have the same formats.
func TestRunAtTakesADate(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.ok("enqueue", "t", "null", "--run-at", "2031-05-06")
	d.ok("enqueue", "t", "null", "--run-at", "2031-05-06 00:00:00Z")
	require.Equal(t, 2, d.count(`run_at = '2031-05-06 00:00:00Z'`))
}

// The task " mail" is not the task "mail", and has no worker.
func TestSpacesAroundNamesAreVisible(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	const task = " mail"
	require.Equal(t, neverUsed+"note: no live worker serves task \" mail\"\n", d.run("enqueue", task, "null", "--lane", "a\u00a0", "--key", "a  b", "--meta", "x= y").err)
	require.Equal(t, "paused task \" mail\"\n", d.ok("pause", task))
	require.Equal(t, "resumed task \" mail\"\n", d.ok("resume", task))
	d.exec(`insert into rebase.workers (id, host, tasks, concurrency, lease) values ('w', 'h', array['sms', $1], 1, '1 h')`, task)
	require.Regexp(t, `(?m)^" mail" [^$]*sms " mail"$`, d.ok("stats"))
	require.Regexp(t, `" mail" +"a\\u00a0"`, d.ok("list"))
	require.Regexp(t, `(?m)^task +" mail"\nlane +"a\\u00a0"\n(.*\n)*key +"a  b"\nmeta +x=" y"$`, d.ok("show", "1"))
	d.terminal = true
	require.Contains(t, d.ok("watch", "--count", "1"), `" mail"`)
	require.Contains(t, d.run("pause", "mail\u200b").out, `paused task mail\u200b`, "a space without a width")
}

// In the meantime, a newer job has taken the key.
func TestRetryOfAJobWhoseKeyIsTakenIsAConflict(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.end(d.enqueue("t", &rebase.EnqueueOptions{IdempotencyKey: "k"}), rebase.StatusFailed, time.Hour, "boom")
	d.enqueue("t", &rebase.EnqueueOptions{IdempotencyKey: "k"})
	require.Contains(t, d.fails(4, "retry", "1"), "taken by job 2")
}

func TestSeveralJobsNeedAConfirmation(t *testing.T) {
	t.Parallel()
	for _, verb := range []string{"retry", "cancel", "delete"} {
		d := newDesk(t)
		for range 2 {
			id := d.enqueue("t", nil)
			if verb == "retry" {
				d.end(id, rebase.StatusFailed, time.Hour, "boom")
			}
		}
		before := d.ok("list", "--json", "--status", "all")
		require.Contains(t, d.fails(5, verb, "1", "2"), "not a terminal; to confirm, pass --yes")
		d.terminal = true
		for _, answer := range []string{"", "y\n", "no\n", "YES\n", "yes please\n"} {
			d.stdin = answer
			require.Contains(t, d.fails(5, verb, "1", "2"), fmt.Sprintf("This will %s 2 jobs. Type yes to continue: rebase: not confirmed: nothing was changed\n", verb), answer)
		}
		d.terminal = false
		require.Equal(t, before, d.ok("list", "--json", "--status", "all"))
		require.Equal(t, fmt.Sprintf("would %[1]s job 1\nwould %[1]s job 2\n", verb), d.ok(verb, "1", "2", "--dry-run"))
		require.Equal(t, before, d.ok("list", "--json", "--status", "all"), "a dry run changes nothing")

		d.terminal, d.stdin = true, "yes\n"
		d.ok(verb, "1", "2")
		d.terminal = false
		require.NotEqual(t, before, d.ok("list", "--json", "--status", "all"))
	}
}

// A dry run reports the same errors as the command itself.
func TestDryRunForetellsConflicts(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("t", nil)
	d.end(d.enqueue("t", nil), rebase.StatusSucceeded, time.Hour, "")
	for _, c := range []struct {
		verb, id string
		code     int
	}{{"retry", "1", 4}, {"retry", "2", 0}, {"cancel", "1", 0}, {"cancel", "2", 4}, {"delete", "1", 0}, {"delete", "2", 0}, {"delete", "3", 3}} {
		dry := d.run(c.verb, c.id, "--dry-run")
		require.Equal(t, c.code, dry.code, "%v: %s", c, dry.err)
		if c.code != 0 {
			require.Equal(t, d.run(c.verb, c.id).err, dry.err, "%v", c)
		}
	}
}

// Pausing a task affects all processes, and stats shows it.
func TestPauseAndResumeATask(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("mail", nil)
	require.Equal(t, result{0, "paused task mail\n", ""}, d.run("pause", "mail"))
	require.Contains(t, d.ok("show", "1"), "its task is paused")
	require.JSONEq(t, `{"task": "mail", "paused": false}`, d.ok("resume", "mail", "--json"))
	require.NotContains(t, d.ok("show", "1"), "paused")
	require.Equal(t, result{0, "paused task mial\n", "note: no job, worker or schedule has a task mial\n"}, d.run("pause", "mial"))
	require.Contains(t, d.fails(2, "pause", ""), "task")
}

// An unknown task name may be mistyped, so the command prints a note. There is no note for a task with a worker, or for a
// duplicate.
func TestEnqueueTellsOfATaskThatNobodyServes(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	w := rebase.NewWorker(d.q, nil)
	w.Register("served", func(context.Context, *rebase.Job) error { return nil }, nil)
	d.work(w)
	d.until("the worker is known", func() bool { return strings.Contains(d.ok("stats"), "served") })
	require.Empty(t, d.run("enqueue", "served", "null").err)
	require.Contains(t, d.run("enqueue", "severd", "null", "--key", "k", "--json").err, "no live worker serves task severd")
	require.Empty(t, d.run("enqueue", "severd", "null", "--key", "k").err)
}

// The options for taken keys and for parents have the names of the SQL functions.
func TestEnqueueReplacesDebouncesAndAddsChildren(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.ok("enqueue", "index", "1", "--key", "doc", "--replace")
	require.Equal(t, "the key is taken by job 1: a run with this payload follows\n", d.ok("enqueue", "index", "2", "--key", "doc", "--replace"))
	require.Regexp(t, `(?m)^index .* no live worker, 1 enqueue waits to replace a job$`, d.ok("stats"))
	w := rebase.NewWorker(d.q, nil)
	var payload string
	w.Register("index", func(_ context.Context, j *rebase.Job) error { payload = string(j.Payload); return nil }, nil)
	_, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.Equal(t, "2", payload)

	d.ok("enqueue", "index", "3", "--key", "pause", "--debounce", "2h", "--max-wait", "1d")
	require.Equal(t, 1, d.count(`idempotency_key = 'pause' and run_at between now() + interval '1 h' and now() + interval '2 h'`))

	var code struct{ ID int64 }
	require.NoError(t, json.Unmarshal([]byte(d.ok("enqueue", "code", "null", "--delay", "1h", "--expires-in", "10m", "--json")), &code))
	require.Equal(t, 1, d.count(`task = 'code' and expires_at = run_at + interval '10 min'`))
	require.Regexp(t, `(?m)^\s*expiry +\d{4}-`, d.ok("show", fmt.Sprint(code.ID)))
	require.Regexp(t, `"expires_at": ?"\d{4}-`, d.ok("show", fmt.Sprint(code.ID), "--json"))

	d.ok("enqueue", "index", "null", "--key", "once", "--unique-for", "1d")
	d.exec(`update rebase.jobs set status = 'succeeded', finished_at = now() where idempotency_key = 'once'`)
	require.Contains(t, d.ok("enqueue", "index", "null", "--key", "once", "--unique-for", "1d"), "no job enqueued")

	report, err := d.q.Enqueue(t.Context(), "send-report", nil, &rebase.EnqueueOptions{Children: []rebase.Item{{Task: "render-page"}}})
	require.NoError(t, err)
	d.ok("enqueue", "render-page", "null", "--parent", fmt.Sprint(report.ID))
	n, err := d.q.Count(t.Context(), rebase.Filter{Parent: report.ID})
	require.NoError(t, err)
	require.Equal(t, 2, n[rebase.StatusPending])
}

func TestAJobOfTheCommandLineGetsTheMaxAttemptsOfItsTaskUnlessTheFlagIsSet(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.ok("enqueue", "x", "null")
	d.ok("enqueue", "x", "null", "--max-attempts", "3")
	w := rebase.NewWorker(d.q, nil)
	w.Register("x", func(context.Context, *rebase.Job) error { return nil }, &rebase.TaskOptions{MaxAttempts: 10})
	_, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.Equal(t, 10, d.job(1).MaxAttempts)
	require.Equal(t, 3, d.job(2).MaxAttempts)
}
