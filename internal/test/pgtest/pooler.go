package pgtest

import (
	"errors"
	"os"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgbouncer"
)

// Pooler starts a PgBouncer with two server connections in front of the pool's database, until the test ends.
func Pooler(t testing.TB, pool *pgxpool.Pool) *pgbouncer.Pooler {
	t.Helper()
	p, err := pgbouncer.Start(t.Context(), pgbouncer.Config{Database: URL(t, pool), PoolSize: 2, Clients: 100, Dir: t.TempDir()})
	SkipWithoutPooler(t, err)
	require.NoError(t, err)
	t.Cleanup(p.Close)
	return p
}

// SkipWithoutPooler skips the test if err means that PgBouncer is missing, unless $REBASE_TEST_REQUIRE_ALL is set.
func SkipWithoutPooler(t testing.TB, err error) {
	t.Helper()
	if errors.Is(err, pgbouncer.ErrMissing) && os.Getenv("REBASE_TEST_REQUIRE_ALL") == "" {
		t.Skip(err)
	}
}
