package schema_test

// The script for other migration tools. The module internal/test/interop/migrators gives it to the real ones.

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestTheScriptRestoresTheLockTimeoutOfTheTransaction(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.Empty(t))
	before := schema.NewestVersion() - 1
	r.MigrateTo(before)
	tx := r.Begin(pgx.TxOptions{})
	_, err := tx.Exec(t.Context(), "set local lock_timeout = '7s';"+schema.Script(pg.Schema{}, before))
	require.NoError(t, err)
	var timeout string
	require.NoError(t, tx.QueryRow(t.Context(), `show lock_timeout`).Scan(&timeout))
	require.Equal(t, "7s", timeout)
}

func TestTheScriptHasNoAnnotationOfGoose(t *testing.T) {
	t.Parallel()
	require.NotContains(t, schema.Script(pg.Schema{}, 1), "+goose")
	require.Empty(t, schema.Script(pg.Schema{}, schema.NewestVersion()))
}

func TestTheScriptRunsInAProvidedSchemaBesideTheTablesOfMigrationTools(t *testing.T) {
	t.Parallel()
	admin := harness.NewRigOn(t, pgtest.Empty(t))
	role := admin.NewRole("owner") // it may not create schemas
	admin.Exec(`create schema billing_jobs authorization ` + role + `;
		create table billing_jobs.flyway_schema_history (installed_rank int primary key);
		create table billing_jobs.goose_db_version (id serial primary key);
		create table billing_jobs.schema_migrations (version bigint primary key)`)
	named, _ := pg.NewSchema("billing_jobs")
	admin.As(role).Exec(schema.Script(named, 0))
	require.Equal(t, schema.NewestVersion(), harness.Ask[int](admin, `select max(version) from billing_jobs.migrations`))
}
