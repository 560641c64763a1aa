package harness

import (
	"context"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/pg"
)

// Role creates a role with the grants that docs/operations/database.md lists for the given roles, and returns its name.
func Role(t testing.TB, owner *pgxpool.Pool, documented ...string) string {
	return RoleIn(t, owner, pg.Schema{}, documented...)
}

// RoleIn is Role for a queue in the given schema.
func RoleIn(t testing.TB, owner *pgxpool.Pool, schema pg.Schema, documented ...string) string {
	exec := func(sql string) {
		_, err := owner.Exec(context.WithoutCancel(t.Context()), sql)
		require.NoError(t, err)
	}
	name := documented[0] + "_" + owner.Config().ConnConfig.Database // roles belong to the whole server
	if !schema.IsDefault() {
		name = schema.Name() + "_" + name
	}
	role := pgx.Identifier{name}.Sanitize()
	exec("create role " + role)
	t.Cleanup(func() { exec("drop owned by " + role + "; drop role " + role) })
	page, err := os.ReadFile(Root("docs/operations/database.md"))
	require.NoError(t, err)
	for _, kind := range documented {
		_, rest, found := strings.Cut(string(page), "<!-- sql: role "+kind+" -->\n```sql\n")
		require.True(t, found, "the grants of %s", kind)
		grants, _, _ := strings.Cut(rest, "```")
		exec(strings.ReplaceAll(schema.SQL(grants), " TO "+kind+";", " TO "+role+";"))
	}
	return name
}

// PoolAs returns a pool whose sessions have a new [Role].
func PoolAs(t testing.TB, owner *pgxpool.Pool, documented ...string) *pgxpool.Pool {
	config, role := owner.Config(), pgx.Identifier{Role(t, owner, documented...)}.Sanitize()
	config.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "set role "+role)
		return err
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return pool
}
