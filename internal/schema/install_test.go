package schema_test

// A new database gets the present schema in one step, and then equals one that has got each migration.

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMigrateCreatesANewQueueInOneTransaction(t *testing.T) {
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.Empty(t))
	require.NoError(t, r.Q.Migrate(t.Context()))
	require.Equal(t, 1, harness.Ask[int](r, `select count(distinct xmin::text) from rebase.migrations`))
	require.Equal(t, schema.NewestVersion(), harness.Ask[int](r, `select count(*) from rebase.migrations`))
	require.Equal(t, 1, strings.Count(schema.Script(pg.Schema{}, 0), "function rebase.enqueue("), "the script has no outdated definition")
}

// Each surrounding prepares a database for the role :owner, which may not create schemas unless the statements allow it.
var surroundings = []struct{ name, schema, sql string }{
	{"the owner makes the schema", "rebase", `grant create on database :database to :owner`},
	{"an administrator has given the schema to the owner", "rebase", `create schema rebase authorization :owner`},
	{"an administrator has kept the schema", "billing", `create schema billing; grant usage, create on schema billing to :owner`},
	{"the owner has default privileges", "billing", `create schema billing authorization :owner;
		alter default privileges for role :owner grant select, insert, update, delete on tables to :service;
		alter default privileges for role :owner revoke execute on functions from public`},
}

func TestTheOneStepAndTheMigrationsGiveTheSameSchema(t *testing.T) {
	t.Parallel()
	for _, s := range surroundings {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			pgtest.InCheckExcept(t, "an administrator has kept the schema")
			name, _ := pg.NewSchema(s.schema)
			admin := harness.NewRigOn(t, pgtest.Empty(t))
			owner, service := admin.NewRole("owner"), admin.NewRole("service")
			prepare := strings.NewReplacer(":owner", owner, ":service", service, ":database", admin.Pool.Config().ConnConfig.Database).Replace(s.sql)
			r := harness.NewRigWith(t, admin.As(owner).Pool, &rebase.Options{Schema: s.schema})

			// describe lets create make the queue, and returns its description before and after a later migration.
			describe := func(create func()) (before, after map[string]string) {
				admin.Exec(prepare)
				create()
				require.NoError(t, r.Q.Check(t.Context()))
				require.Equal(t, []string{owner}, admin.Owners(s.schema))
				before = describeQueue(t, admin, name)
				r.Exec(name.SQL(laterMigration(t)))
				after = describeQueue(t, admin, name)
				admin.Exec(`drop schema ` + s.schema + ` cascade`)
				return before, after
			}
			want, wantLater := describe(func() { r.Exec(harness.ScriptUpTo(t, name, schema.NewestVersion())) })
			require.Equal(t, []string{"column jobs.later", "function wake", "versions"}, differences(want, wantLater))
			for way, create := range map[string]func(){
				"Migrate":    func() { require.NoError(t, r.Q.Migrate(t.Context())) },
				"the script": func() { r.Exec(schema.Script(name, 0)) },
			} {
				got, gotLater := describe(create)
				require.Empty(t, differences(want, got), way)
				require.Empty(t, differences(wantLater, gotLater), way)
			}
		})
	}
}

// describeQueue returns the catalog of a queue, and the rows of its migrations.
func describeQueue(t *testing.T, admin *harness.Rig, name pg.Schema) map[string]string {
	catalog := catalogIn(t, admin.Pool, name)
	catalog["versions"] = harness.Ask[string](admin, name.SQL(`select array_agg((version, min_reader) order by version)::text from rebase.migrations`))
	return catalog
}

// laterMigration returns a migration that follows the newest one, and changes a table and a function.
func laterMigration(t *testing.T) string {
	source := strings.Replace(readSourceFile(t, "jobs.sql"), "when mode = 2 then null", "when mode >= 2 then null", 1)
	wake := source[strings.Index(source, "create or replace function rebase.wake"):]
	return wake + fmt.Sprintf(`alter table rebase.jobs add column later integer;
		insert into rebase.migrations (version, min_reader) values (%d, 32);`, schema.NewestVersion()+1)
}
