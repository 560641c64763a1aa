package sqltest_test

// Guarantee 4, for handlers that use lib/pq.

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/faults/sick"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestTheErrorsOfLibPQAreJudgedAsDocumented(t *testing.T) {
	t.Parallel()
	sick.Run(t, sick.Server(t), sick.LibPQ)
}

func TestARestartMakesNoDeadLetterOfHandlersWithLibPQ(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	s := sick.NewService(t)
	db := openPQ(t, pgtest.URL(t, s.Pool))
	down, stopped := context.WithCancel(t.Context())
	defer stopped()
	s.Serve(s.Pool, func(ctx context.Context, statement string) error {
		_, err := db.ExecContext(ctx, statement)
		if err != nil && statement == sick.LongQuery { // a server that is still shutting down returns an SQLSTATE
			<-down.Done()
			_, err = db.ExecContext(ctx, statement)
		}
		return err
	})
	require.NoError(t, s.Server.Stop("fast"))
	stopped()
	s.UntilAllHaveFailed()
	require.NoError(t, s.Server.Restart("fast"))
	s.RequireOnlyASlowQueryDies()
}

// "Failover" in docs/operations/database.md: each driver sends the parameters that it does not know to the server.
func TestBothDriversShareAnAddressThatHasNoParameterOfEither(t *testing.T) {
	t.Parallel()
	url := pgtest.URL(t, pgtest.New(t))
	pingPgx := func(url string) error {
		config, err := pgxpool.ParseConfig(url)
		require.NoError(t, err)
		config.PingTimeout = 5 * time.Second
		pool, err := pgxpool.NewWithConfig(t.Context(), config)
		require.NoError(t, err)
		defer pool.Close()
		return pool.Ping(t.Context())
	}
	require.NoError(t, pingPgx(url))
	require.NoError(t, pingPgx(url+"&pool_ping_timeout=5s"))
	require.NoError(t, openPQ(t, url).Ping())
	require.NoError(t, openPQ(t, url+"&binary_parameters=yes").Ping())

	require.Equal(t, "42704", pg.SQLState(openPQ(t, url+"&pool_ping_timeout=5s").Ping()))
	require.Equal(t, "42704", pg.SQLState(pingPgx(url+"&binary_parameters=yes")))
}

func openPQ(t *testing.T, url string) *sql.DB {
	db, err := sql.Open("postgres", url)
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() }) // its connections may be broken
	return db
}
