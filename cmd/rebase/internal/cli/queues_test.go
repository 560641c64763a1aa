package cli_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// An operator who forgets --schema must notice that the command works on another queue.

const otherQueues = `; other queues in this database: "app_jobs"; choose one with --schema or REBASE_SCHEMA` + "\n"

const neverUsed = `note: the queue in the schema "rebase" has never been used` + "\n"

// forgetful returns a desk whose only queue is in the schema app_jobs, and has a job.
func forgetful(t *testing.T) *desk {
	d := twoQueues(t)
	d.exec(`drop schema rebase cascade`)
	d.ok("migrate", "--schema", "app_jobs")
	d.ok("enqueue", "mail", "null", "--schema", "app_jobs")
	return d
}

func TestEachCommandNamesAMissingQueueAndTheOtherQueues(t *testing.T) {
	t.Parallel()
	d := forgetful(t)
	for _, args := range everything[1:] {
		said := d.fails(6, args...)
		require.Contains(t, said, `note: the schema "rebase" has no queue`+otherQueues, args)
		require.Regexp(t, `the schema "rebase" is missing.*: .*[mM]igrate.?, or pass --schema or set REBASE_SCHEMA if`, said, args)
		require.NotContains(t, said, "Options.Schema", args)
	}
	require.Contains(t, d.fails(6, "check", "--schema", "app_job"), `the schema "app_job" is missing`)
}

func TestASecondQueueIsCreatedWithANoteAndStaysMarkedAsUnused(t *testing.T) {
	t.Parallel()
	d := forgetful(t)
	require.Equal(t, result{0, fmt.Sprintf("created the schema, version %d\n", newest), `note: the schema "rebase" has no queue` + otherQueues}, d.run("migrate"))
	const note = `note: the queue in the schema "rebase" has never been used` + otherQueues
	require.Equal(t, result{0, "All is well: you do not have to act\n", note}, d.run("health"))
	d.terminal = true
	require.Contains(t, d.ok("watch", "--count", "1"), "has never been used", "the frame replaces the whole screen")
	d.terminal = false
	for _, args := range [][]string{
		{"pause", "mail"}, {"check"}, {"stats", "--json"}, {"list"}, {"show", "1"}, {"watch", "--count", "1"}, {"migrate"}, {"enqueue", "mail", "null"},
	} {
		r := d.run(args...)
		require.Equal(t, 1, strings.Count(r.err, note), "%v: %s", args, r.err)
		require.NotContains(t, r.out, "app_jobs", args)
	}
	require.Empty(t, d.run("list").err, "the queue has a job now")
}

func TestReportsNameTheirSchemaUnlessItIsTheDefaultAndOnlyOne(t *testing.T) {
	t.Parallel()
	d := twoQueues(t)
	d.enqueue("mail", nil)
	expect := func(note string, flags ...string) {
		t.Helper()
		for _, command := range []string{"migrate", "check", "health", "stats"} {
			require.Equal(t, note, d.run(append(flags, command)...).err, command)
		}
	}
	const note = `note: this is the queue in the schema "rebase"`
	expect("")
	d.ok("migrate", "--schema", "app_jobs")
	expect(note + otherQueues)
	d.ok("enqueue", "mail", "null", "--schema", "app_jobs")
	d.exec(`drop schema rebase cascade`)
	expect(`note: this is the queue in the schema "app_jobs"`+"\n", "--schema", "app_jobs")
}

func TestARestrictedRoleLearnsOnlyOfTheQueuesThatItCanUse(t *testing.T) {
	t.Parallel()
	d := forgetful(t)
	d.ok("migrate")
	d.ok("migrate", "--schema", "secret")
	role := d.pool.Config().ConnConfig.Database + "_app"
	d.exec("create role " + role + "; grant usage on schema app_jobs to " + role)
	t.Cleanup(func() {
		_, err := d.pool.Exec(context.Background(), "drop owned by "+role+"; drop role "+role)
		require.NoError(t, err)
	})
	d.env = map[string]string{"DATABASE_URL": pgtest.URL(t, d.pool) + "&options=-crole%3D" + role}
	for _, command := range []string{"health", "check", "list"} {
		said := d.fails(6, command)
		require.Contains(t, said, `note: the role cannot use the schema "rebase"`+otherQueues, command)
		require.Regexp(t, `\nrebase: .*pass --schema or set REBASE_SCHEMA if`, said, command)
	}
	require.Contains(t, d.fails(6, "list", "--schema", "app_jobs"), `grant them in the schema "app_jobs"`)

	d.exec("grant usage on schema rebase to " + role + "; grant select on all tables in schema rebase to " + role)
	require.Equal(t, result{0, "", `note: the queue in the schema "rebase" has never been used` + otherQueues}, d.run("list", "--json"))
	d.exec("revoke execute on function pg_relation_size(regclass) from public")
	require.Equal(t, result{}, d.run("list", "--json"), "a search that fails is left out")
}

func TestTheHelpOfTheDashboardNamesTheHostsThatItAnswers(t *testing.T) {
	t.Parallel()
	require.Contains(t, newDesk(t).ok("dashboard", "--help"), "only requests for an IP address or localhost")
}
