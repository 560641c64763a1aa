package webhook_test

// Migrate with schemas that another program created: an empty schema of an administrator, and copies of the tables without
// their rows.

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/otherschema"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// newRole creates a role that owns nothing, and returns it with a pool whose sessions use it.
func newRole(t *testing.T, owner *pgxpool.Pool) (string, *pgxpool.Pool) {
	t.Helper()
	var role string
	require.NoError(t, owner.QueryRow(t.Context(), `select 'webhook_' || right(current_database(), 12)`).Scan(&role))
	_, err := owner.Exec(t.Context(), "create role "+role)
	require.NoError(t, err)
	t.Cleanup(func() { // roles belong to the whole server
		_, err := owner.Exec(context.WithoutCancel(t.Context()), "drop owned by "+role+" cascade; drop role "+role, pgx.QueryExecModeSimpleProtocol)
		require.NoError(t, err)
	})
	cfg := owner.Config()
	cfg.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "set role "+role)
		return err
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return role, pool
}

func TestTheOwnerOfTheSchemaMigratesWithoutRightsOnTheDatabase(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	dba := pgtest.Empty(t)
	role, pool := newRole(t, dba)
	_, err := dba.Exec(t.Context(), "create schema rebase authorization "+role)
	require.NoError(t, err)
	s := storeOn(pool, newSealer(t, 'k'))
	require.NoError(t, s.Migrate(t.Context()))
	require.NoError(t, s.Put(t.Context(), "shop", endpointTo(t, "http://a.test")))
	require.NoError(t, s.Migrate(t.Context()))
}

// pg_dump -s copies tables without rows. A test suite may truncate all tables.
func TestMigrateRecognisesTablesWithoutTheRowsOfTheirVersion(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	pool := pgtest.Empty(t)
	s := storeOn(pool, newSealer(t, 'k'))
	ctx := t.Context()
	require.NoError(t, s.Migrate(ctx))
	versions := func() (text string) {
		require.NoError(t, pool.QueryRow(ctx, `select coalesce(string_agg(version::text, ' ' order by version), '') from rebase.webhook_migrations`).Scan(&text))
		return text
	}
	want := versions()
	require.NotEmpty(t, want)
	require.NoError(t, s.Put(ctx, "shop", endpointTo(t, "http://a.test")))
	_, err := pool.Exec(ctx, `truncate rebase.webhook_migrations`)
	require.NoError(t, err)
	for range 2 {
		require.NoError(t, s.Migrate(ctx))
		require.Equal(t, want, versions(), "older binaries read the version from the rows")
	}
	_, err = s.Endpoint(ctx, "shop")
	require.NoError(t, err)
}

// A copy may contain only one of the tables.
func TestMigrateSaysWhatToDoIfATableIsMissing(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for missing, other := range map[string]string{"webhook_migrations": "webhook_endpoints", "webhook_endpoints": "webhook_migrations"} {
		pool := pgtest.Empty(t)
		s := storeOn(pool, newSealer(t, 'k'))
		require.NoError(t, s.Migrate(t.Context()))
		_, err := pool.Exec(t.Context(), `drop table rebase.`+missing)
		require.NoError(t, err)
		require.EqualError(t, s.Migrate(t.Context()), otherschema.Schema.SQL("webhook: migrate: table rebase."+missing+" is missing although rebase."+other+
			" exists: restore it from a backup or, to begin without endpoints, drop rebase."+other))
		_, err = pool.Exec(t.Context(), `drop table rebase.`+other)
		require.NoError(t, err)
		require.NoError(t, s.Migrate(t.Context()))
	}
}

func TestTheErrorOfAUsersTriggerDoesNotRecommendMigrate(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	pool := pgtest.Empty(t)
	s := storeOn(pool, newSealer(t, 'k'))
	require.ErrorContains(t, s.Delete(t.Context(), "e"), "PGStore.Migrate")
	require.NoError(t, s.Migrate(t.Context()))
	_, err := pool.Exec(t.Context(), `
		create function audit() returns trigger language plpgsql as 'begin perform from public.audit_log; return null; end';
		create trigger audit after delete on rebase.webhook_endpoints for each statement execute function audit()`)
	require.NoError(t, err)
	err = s.Delete(t.Context(), "e")
	require.ErrorContains(t, err, "public.audit_log")
	require.NotContains(t, err.Error(), "Migrate")
}
