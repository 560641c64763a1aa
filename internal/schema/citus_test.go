package schema_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/otherschema"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// These tests run without Citus. They show what rebase sends and reads, and not how Citus responds.

func TestMigrationsTurnOffThePropagationOfCitus(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	const sql = `create table public.seen as select coalesce(current_setting('citus.' || name, true), '') as value
		from unnest(array['enable_ddl_propagation', 'use_citus_managed_tables', 'enable_schema_based_sharding']) name`
	require.NoError(t, schema.ApplyMigration(t.Context(), r.Pool, schema.NewestVersion()+1, sql))
	require.Equal(t, []string{"off", "off", "off"}, harness.List[string](r, `select value from seen`))
}

func TestRunAndCheckRefuseCitusWithoutTheTriggerIfATableIsDistributed(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const (
		distributed = `insert into pg_dist_partition values ('h', 's', 1);`
		trigger     = `create function public.two_phase() returns trigger language plpgsql as 'begin return null; end';
			create trigger two_phase after insert or update on rebase.jobs for each statement execute function public.two_phase();`
	)
	for name, c := range map[string]struct {
		sql     string
		refused bool
	}{
		"no table is distributed":      {sql: `select`},
		"local and reference tables":   {sql: `insert into pg_dist_partition values ('n', 's', 0), ('n', 't', 2)`},
		"a distributed table":          {sql: distributed, refused: true},
		"a table with one shard":       {sql: `insert into pg_dist_partition values ('n', 's', 3)`, refused: true},
		"the trigger":                  {sql: distributed + trigger},
		"a disabled trigger":           {sql: distributed + trigger + `alter table rebase.jobs disable trigger two_phase`, refused: true},
		"a table with ranges":          {sql: `insert into pg_dist_partition values ('r', 'c', 0)`, refused: true},
		"a trigger that always fires":  {sql: distributed + trigger + `alter table rebase.jobs enable always trigger two_phase`},
		"the trigger of another table": {sql: distributed + strings.Replace(trigger, "rebase.jobs", "rebase.paused", 1), refused: true},
		"package cluster": {
			sql:     distributed + `create schema rebase_cluster; create table rebase_cluster.anchors ()`,
			refused: !otherschema.Schema.IsDefault(),
		},
	} {
		r := harness.NewRig(t)
		r.Exec(`set local allow_system_table_mods = on;
			create table pg_catalog.pg_dist_partition (partmethod "char", repmodel "char", colocationid int);` + c.sql)
		w := r.Worker(nil)
		w.Register("t", harness.Succeed, nil)
		if !c.refused {
			require.NoError(t, r.Q.Check(t.Context()), name)
			r.Start(w)
			r.Ends(r.Enqueue("t", nil), rebase.StatusSucceeded)
			continue
		}
		require.Contains(t, r.RequireSchemaError(r.Q.Check(t.Context())).Reason, "no trigger two_phase", name)
		require.Contains(t, r.RequireSchemaError(w.Run(t.Context())).Reason, `"One queue on Citus"`, name)
	}
}

func TestFunctionsWithoutTablesAreNoSchema(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.Empty(t))
	r.Exec(`create schema rebase; create function rebase.drop_replacements() returns int return 1`)
	require.ErrorContains(t, r.Q.Check(t.Context()), `the schema "rebase" is missing`)
}

// A node of Citus has the domain and the functions of its coordinator, if a released binary has migrated that.
func TestMigrateReplacesFunctionsWithoutTables(t *testing.T) {
	pgtest.InCheck(t)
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
