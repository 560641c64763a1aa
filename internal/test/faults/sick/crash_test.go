package sick_test

import (
	"context"
	"os"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/faults/sick"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Guarantee 4. The server ends all sessions when one of its processes is killed, but PgBouncer keeps its idle clients.
func TestACrashBehindPgBouncerMakesNoDeadLetter(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	s := sick.NewService(t)
	pooler := pgtest.Pooler(t, s.Pool)
	_, err := pooler.Command(t.Context(), "set default_pool_size = 20")
	require.NoError(t, err)
	pool, err := pgxpool.New(t.Context(), pooler.URL+"&default_query_exec_mode=cache_describe&pool_max_conns=10")
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	s.Serve(pool, func(ctx context.Context, statement string) error {
		_, err := pool.Exec(ctx, statement)
		return err
	})
	untilQuiet(s.Rig)
	backend, err := os.FindProcess(s.Backends()[0])
	require.NoError(t, err)
	require.NoError(t, backend.Kill())
	s.UntilAllHaveFailed()
	s.RequireOnlyASlowQueryDies()
}
