package schema_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// These tests run without Citus. They show what rebase sends and reads, and not how Citus responds.

func TestMigrationsTurnOffThePropagationOfCitus(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	const sql = `create table public.seen as select coalesce(current_setting('citus.' || name, true), '') as value
		from unnest(array['enable_ddl_propagation', 'use_citus_managed_tables', 'enable_schema_based_sharding']) name`
	require.NoError(t, schema.ApplyMigration(t.Context(), r.Pool, schema.NewestVersion()+1, sql))
	require.Equal(t, []string{"off", "off", "off"}, harness.List[string](r, `select value from seen`))
}

func TestFunctionsWithoutTablesAreNoSchema(t *testing.T) {
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.Empty(t))
	r.Exec(`create schema rebase; create function rebase.drop_replacements() returns int return 1`)
	require.ErrorContains(t, r.Q.Check(t.Context()), `the schema "rebase" is missing`)
}

// A node of Citus has the domain and the functions of its coordinator, if a released binary has migrated that.
func TestMigrateReplacesFunctionsWithoutTables(t *testing.T) {
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.Empty(t))
	r.MigrateTo(10)
	for _, table := range harness.List[string](r, `select tablename::text from pg_tables where schemaname = 'rebase'`) {
		r.Exec(`drop table rebase.` + table + ` cascade`)
	}
	r.Exec(`create function rebase.of_the_user() returns int return 1`)
	require.NoError(t, r.Q.Migrate(t.Context()))
	require.NoError(t, r.Q.Check(t.Context()))
	require.Equal(t, 1, harness.Ask[int](r, `select rebase.of_the_user()`))
}
