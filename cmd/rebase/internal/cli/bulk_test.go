package cli_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/cli"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The commands cancel, delete and run-now with a filter. many_test.go has redrive.

// scheduled enqueues n jobs for tomorrow.
func (d *desk) scheduled(n int, task, lane string) {
	d.t.Helper()
	d.exec(`insert into rebase.jobs (task, lane, run_at) select $2, $3, now() + interval '1 day' from generate_series(1, $1::int)`, n, task, lane)
}

// answer runs a command on a terminal. It calls meanwhile when the question appears, and then answers yes.
func (d *desk) answer(meanwhile func(), args ...string) result {
	d.t.Helper()
	d.terminal, d.stdin = true, "yes\n"
	defer func() { d.terminal = false }()
	var out strings.Builder
	errs := &notebook{wrote: func(text string) {
		if strings.HasSuffix(text, "Type yes to continue: ") {
			d.terminal = false // for the commands of meanwhile
			meanwhile()
		}
	}}
	code := cli.Run(d.t.Context(), args, d.streams(&out, errs))
	return result{code, out.String(), errs.text.String()}
}

func TestAFilterSelectsTheJobsToCancelDeleteOrBringForward(t *testing.T) {
	t.Parallel()
	for verb, c := range map[string]struct {
		would, done, field, where string
		n                         int
	}{
		"cancel":  {"cancel", "cancelled", "cancelled", "status = 'cancelled' and last_error = 'sent twice'", 3},
		"delete":  {"delete", "deleted", "deleted", "true", 15},
		"run-now": {"bring forward", "brought forward", "brought_forward", "status = 'pending' and run_at <= now()", 3},
	} {
		d := newDesk(t)
		d.scheduled(3, "mail", "ada")
		d.scheduled(4, "mail", "bob")
		d.scheduled(5, "sms", "ada")
		d.ended(6, "old", rebase.StatusSucceeded, time.Hour)
		args := []string{verb, "--task", "mail", "--lane", "ada"}
		if verb == "cancel" {
			args = append(args, "--reason", "sent twice")
		}
		before := d.ok("list", "--status", "all", "--json")
		require.Equal(t, fmt.Sprintf("would %s 3 jobs (mail 3)\n", c.would), d.ok(append(args, "--dry-run")...))
		require.Contains(t, d.fails(5, args...), fmt.Sprintf("This will %s 3 jobs (mail 3). Standard input is not a terminal; to confirm, pass --yes", c.would))
		require.Equal(t, before, d.ok("list", "--status", "all", "--json"))
		require.Equal(t, c.done+" 1 of 1 job\n", d.ok(append(args, "--yes", "--limit", "1")...))
		require.JSONEq(t, fmt.Sprintf(`{"matched": 2, %q: 2, "dry_run": false}`, c.field), d.ok(append(args, "--yes", "--json")...))
		require.Equal(t, c.n, d.count(c.where), verb)
		require.Equal(t, c.done+" 0 of 0 jobs\n", d.ok(append(args, "--limit", "9", "--created-before", "1h")...), "nothing to do needs no confirmation")
	}
}

// The table and the question are on standard error, because scripts read the result on standard output.
func TestAQuestionShowsTheFirstTenJobs(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.scheduled(12, "mail", "ada")
	r := d.answer(func() {}, "cancel", "--task", "mail")
	require.Equal(t, 0, r.code)
	require.Equal(t, "cancelled 12 of 12 jobs\n", r.out)
	lines := strings.Split(r.err, "\n")
	require.Len(t, lines, 13, r.err)
	require.Regexp(t, `ID.*STATUS.*TASK`, lines[0])
	require.Regexp(t, `^10  pending  mail  ada +0/3  due in 23h59m`, lines[10])
	require.Equal(t, "… 2 more jobs", lines[11])
	require.Equal(t, "This will cancel 12 jobs (mail 12). Type yes to continue: ", lines[12])
}

// Jobs can change while the question waits.
func TestOnlyTheJobsThatWereShownChange(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.scheduled(2, "mail", "")
	r := d.answer(func() {
		d.scheduled(1, "mail", "")
		d.exec(`update rebase.jobs set status = 'running', fence = 1, run_at = now() where id = 1`)
	}, "cancel", "--task", "mail")
	require.Equal(t, "cancelled 2 of 2 jobs\n", r.out, "a job that has started is still cancelled")
	require.Equal(t, 1, d.count("id = 3 and status = 'pending'"))

	d.ended(2, "old", rebase.StatusFailed, time.Hour)
	r = d.answer(func() { d.ok("retry", "4") }, "delete", "--status", "failed,succeeded")
	require.Equal(t, "deleted 1 of 2 jobs\n", r.out, "a job that was retried is not deleted")
	require.Equal(t, 1, d.count("id = 4 and status = 'pending'"))
}

func TestACommandThatCouldChangeEveryJobNamesTheNextStep(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.scheduled(3, "mail", "")
	for _, verb := range []string{"cancel", "delete", "run-now"} {
		for _, c := range [][]string{
			{"no jobs are selected. Pass their ids, or a flag such as --task. To select every job, pass --status all"},
			{"no jobs are selected", "--yes", "--limit", "5"},
			{`--task "": needs a value`, "--task", ""},
			{`--lane "": needs a value`, "--task", "mail", "--lane", ""},
			{`--status "": needs a value`, "--status", ""},
			{verb + `: argument "1": can't be used with --task. To select some of these jobs, pass their ids with --id`, "1", "--task", "mail"},
			{`can't be used with --limit`, "1", "2", "--limit", "1"},
		} {
			require.Contains(t, d.fails(2, append([]string{verb, "--yes"}, c[1:]...)...), c[0])
		}
		require.Contains(t, d.ok(verb, "--status", "all", "--dry-run"), " 3 jobs (mail 3)\n")
	}
	require.Contains(t, d.fails(2, "cancel", "--status", "failed"), `--status "failed": want pending, running or all`)
	require.Equal(t, 3, d.count("status = 'pending' and run_at > now()"))
}

// Delete leaves running jobs, and run-now leaves jobs that are due. Neither counts them.
func TestJobsThatACommandCannotChangeAreNotCounted(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.scheduled(2, "mail", "")
	d.enqueue("mail", nil)
	d.exec(`insert into rebase.jobs (task, status, fence) values ('mail', 'running', 1)`)
	require.Equal(t, "would bring forward 2 jobs (mail 2)\n", d.ok("run-now", "--task", "mail", "--dry-run"))
	require.Equal(t, "would cancel 4 jobs (mail 4)\n", d.ok("cancel", "--task", "mail", "--dry-run"))
	require.Equal(t, "would cancel 1 job (mail 1)\n", d.ok("cancel", "--status", "running", "--dry-run"))
	require.Equal(t, "deleted 2 of 2 jobs\n", d.ok("delete", "--task", "mail", "--yes", "--limit", "2"))
	require.Equal(t, "deleted 1 of 1 job\n", d.ok("delete", "--id", "3,4", "--yes"))
	require.Equal(t, 1, d.count("true"))
}

// After an interrupt, the completed changes remain, and the output contains their number.
func TestAnInterruptedFilterCommandPrintsHowManyJobsHaveChanged(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.terminal = true
	d.scheduled(6000, "mail", "")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var out strings.Builder
	errs := &notebook{wrote: func(text string) {
		if strings.Contains(text, "1,000 of 6,000 cancelled") {
			cancel()
		}
	}}
	require.Equal(t, 130, cli.Run(ctx, []string{"cancel", "--task", "mail", "--yes"}, d.streams(&out, errs)))
	require.True(t, strings.HasSuffix(errs.text.String(), "\r\x1b[Krebase: interrupted\n"), "%q", errs.text.String())
	n := d.count("status = 'cancelled'")
	require.GreaterOrEqual(t, n, 1000)
	require.Less(t, n, 6000)
	require.Equal(t, fmt.Sprintf("cancelled %s of 6,000 jobs\n", group(n)), out.String())
}

func TestAFilterCommandContinuesAfterARefusedJob(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.scheduled(1500, "mail", "")
	d.exec(`alter table rebase.jobs add constraint odd check (id <> 700 or status <> 'cancelled')`)
	r := d.run("cancel", "--task", "mail", "--yes")
	require.Equal(t, 1, r.code)
	require.Equal(t, "cancelled 1,499 of 1,500 jobs\n", r.out)
	require.Contains(t, r.err, "job 700")
}

func TestRunNowTellsEachJobsFate(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.scheduled(3, "mail", "")
	d.ended(1, "old", rebase.StatusSucceeded, time.Hour)
	require.Equal(t, "brought forward job 1\n", d.ok("run-now", "1"))
	require.Equal(t, "brought forward job 1\n", d.ok("run-now", "1"), "a job that is due already is no error")
	require.Equal(t, 1, d.count("run_at <= now() and status = 'pending'"))
	require.Equal(t, "rebase: run-now: job 4 is succeeded\n", d.fails(4, "run-now", "4"))
	require.Equal(t, "rebase: run-now: job 4 is succeeded\n", d.fails(4, "run-now", "4", "--dry-run"))
	require.Equal(t, "rebase: run-now: there is no job 9\n", d.fails(3, "run-now", "9"))
	require.Contains(t, d.fails(5, "run-now", "2", "3"), "This will bring forward 2 jobs.")
	tx, err := d.pool.Begin(t.Context())
	require.NoError(t, err)
	_, err = tx.Exec(t.Context(), `select from rebase.jobs where id = 2 for update`)
	require.NoError(t, err)
	require.Equal(t, "rebase: run-now: job 2 is locked by another session: try again\n", d.fails(1, "run-now", "2"))
	require.NoError(t, tx.Rollback(t.Context()))
}

// The limit is not reached after the first search, so only the failure can end the command.
func TestAFailureEndsABulkCommandEvenAfterTheRejectionOfAJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	d := newDesk(t)
	d.scheduled(1100, "mail", "")
	d.exec(`create function interfere() returns trigger language plpgsql as $$ begin
		if old.id = 1 then raise exception 'job 1 must stay'; end if;
		perform pg_sleep(60);
		return new;
	end $$`)
	d.exec(`create trigger interfere before update on rebase.jobs for each row when (old.id in (1, 1001)) execute function interfere()`)
	errs := d.fails(1, "cancel", "--task", "mail", "--limit", "1001", "--timeout", "3s", "--yes")
	require.Contains(t, errs, "took longer than 3s")
	require.Equal(t, 100, d.count(`id >= 1001 and status = 'pending'`))
}
