package cli_test

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/otherschema"
)

// Searches that take too long: how far they came, and the command that continues them.

// slow makes the database take minutes to read the jobs that the condition selects, as if the history were long. This happens once.
func (d *desk) slow(condition string) {
	d.exec(`alter table rebase.jobs rename to every_job`)
	d.exec(`create sequence rebase.slow_reads`)
	d.exec(`create function rebase.reads(slow bool) returns bool language plpgsql cost 1000000 as $$ begin
		if slow and nextval('rebase.slow_reads') = 1 then perform pg_sleep(600); end if;
		return true;
	end $$`)
	d.exec(`create view rebase.jobs as select * from rebase.every_job where rebase.reads(` + condition + `)`)
}

// shown returns the arguments of the command in a message, as a shell reads them.
func (d *desk) shown(message string) []string {
	d.t.Helper()
	m := regexp.MustCompile(`(?m)^  rebase (.*)$`).FindStringSubmatch(message)
	require.NotNil(d.t, m, message)
	out, err := exec.CommandContext(d.t.Context(), "bash", "-c", `printf '%s\0' `+m[1]).Output()
	require.NoError(d.t, err)
	return strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00")
}

// The error text contains characters that a shell or a terminal interprets.
func TestAListThatTakesTooLongShowsItsJobsAndTheCommandThatContinuesIt(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	const rare = "it's `$HOME`\\1" + nasty
	d.rare(rare)
	args := []string{"list", "--status", "succeeded", "--error", rare, "--finished-after", "30d", "--json", "--timeout", "3s", "--limit", "7"}
	if otherschema.Schema.IsDefault() {
		d.setNodes(d.as("eu"))
		args = append(args, "--nodes", d.as("eu"), "--node", "eu")
	}
	r := d.run(args...)
	require.Equal(t, 1, r.code)
	require.Equal(t, []int64{3}, ids(decode[row](t, r.out)))
	require.Regexp(t, `^rebase: the database took longer than 3s: .* The search reached job 5000, which ended at 20\S+ \S+Z, 4d20h ago\. This command continues it:\n  rebase list `, r.err)
	require.NotContains(t, r.err, "\x1b")
	again := d.shown(r.err)
	require.Subset(t, again, []string{rare, "--json", "--limit", "6"})
	require.NotContains(t, again, "--nodes", "its value contains a password")
	require.NotContains(t, again, "30d", "it would be another time by now")
	require.Equal(t, []int64{11998}, ids(decode[row](t, d.ok(again...))))
}

// The statuses before the one in which the search ended are not searched again.
func TestAListOfSeveralStatusesContinuesInTheOneWhereItEnded(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("t", nil)
	d.ended(5200, "other", rebase.StatusFailed, time.Hour) // job 5201 ended first
	d.exec(`update rebase.jobs set task = 't' where id = 3`)
	d.slow("id between 2 and 100")
	r := d.run("list", "--task", "t", "--timeout", "3s")
	require.Equal(t, 1, r.code, r.err)
	require.Regexp(t, `(?m)^ +1  pending `, r.out)
	require.Contains(t, r.err, " --status failed --cursor ")
	require.Equal(t, []int64{3}, ids(decode[row](t, d.ok(append(d.shown(r.err), "--json")...))))
}

// rare inserts a history of 12,000 jobs, of which jobs 3 and 11998 have the text rare. The search for them is slow.
func (d *desk) rare(rare string) {
	d.t.Helper()
	d.exec(`insert into rebase.jobs (task, status, finished_at, created_at, last_error)
		select 't', 'succeeded', now() - (12000 - i) * interval '1 minute', now() - interval '10 d', case when i in (3, 11998) then $1 end
		from generate_series(1, 12000) i`, rare)
	d.slow("id > 6000")
}

// The question names only the jobs that were found in time, and only these change.
func TestAPreviewThatTakesTooLongNamesTheCommandForTheOtherJobs(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.rare("rare")
	r := d.answer(func() {}, "delete", "--error", "rare", "--limit", "9", "--timeout", "3s")
	require.Equal(t, 1, r.code)
	require.Equal(t, "deleted 1 of 1 job\n", r.out)
	require.Regexp(t, `(?s)^.* 3 .*rare\nrebase: the database took longer than 3s: .* The search reached job 5000, .*\n  rebase delete .*\nThis will delete 1 job \(t 1\)\. Type yes to continue: $`, r.err)
	require.Equal(t, "deleted 1 of 1 job\n", d.ok(append(d.shown(r.err), "--yes")...))
	require.Equal(t, 11998, d.count("last_error is null"))
	require.Equal(t, 11998, d.count("true"))
}

// A script cannot continue a search, so the command does.
func TestWithYesASearchContinuesUntilItsEnd(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.rare("rare")
	require.Equal(t, result{0, "deleted 2 of 2 jobs\n", ""}, d.run("delete", "--error", "rare", "--timeout", "3s", "--yes"))
	require.Equal(t, 11998, d.count("true"))
}
