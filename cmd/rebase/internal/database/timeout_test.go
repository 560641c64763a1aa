package database_test

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/otherschema"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

const limit = 100 * time.Millisecond

func open(t *testing.T, config *pgxpool.Config) *database.DB {
	t.Helper()
	d, err := database.Open(config, pg.Schema{}, limit, io.Discard)
	require.NoError(t, err)
	t.Cleanup(d.Pool.Pool.Close)
	return d
}

// unresolved returns a database whose lookup hangs. In a bubble, the time limit passes only when that lookup has begun.
func unresolved(t *testing.T) *database.DB {
	config, err := pgxpool.ParseConfig("postgres://user:hush@hush.example/shop")
	require.NoError(t, err)
	config.ConnConfig.LookupFunc = func(ctx context.Context, _ string) ([]string, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return open(t, config)
}

func TestANameThatDoesNotResolveInTimeIsAFailedConnection(t *testing.T) {
	t.Parallel()
	const want = "the database can't be reached: connecting did not finish in time: check the host's name, the port and the firewall"
	synctest.Test(t, func(t *testing.T) {
		d := unresolved(t)
		for range 3 { // as in rebase watch; the third call waits for the attempts of the first two
			_, err := d.Stats(t.Context())
			require.Equal(t, want, database.Reason(err, limit, pg.Schema{}))
		}
	})

	t.Run("Citus", func(t *testing.T) {
		otherschema.SkipCluster(t)
		synctest.Test(t, func(t *testing.T) {
			d := unresolved(t)
			ctx, cancel := d.Limit(t.Context())
			defer cancel()
			err := database.Citus(d, "orders", io.Discard).Migrate(ctx)
			require.Equal(t, want, database.Reason(err, limit, pg.Schema{}))
		})
	})
}

// acquire returns a connection of the pool. A busy machine needs longer than the time limit for that, but the pool continues
// in the background.
func acquire(t *testing.T, d *database.DB) *pgxpool.Conn {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	for {
		conn, err := d.Pool.Pool.Acquire(ctx)
		if !database.TooLong(err) || ctx.Err() != nil {
			require.NoError(t, err)
			return conn
		}
	}
}

func TestAnInterruptWhileConnectingIsNotAFailedConnection(t *testing.T) {
	t.Parallel()
	config, err := pgxpool.ParseConfig("postgres://user@unused.example/shop")
	require.NoError(t, err)
	ctx, interrupt := context.WithCancel(t.Context())
	config.ConnConfig.LookupFunc = func(ctx context.Context, _ string) ([]string, error) {
		interrupt()
		<-ctx.Done()
		return nil, ctx.Err()
	}
	d, err := database.Open(config, pg.Schema{}, time.Hour, io.Discard)
	require.NoError(t, err)
	defer d.Pool.Pool.Close()
	require.Equal(t, context.Canceled, d.Pool.Pool.Ping(ctx))
}

func TestAWaitForBusyConnectionsIsNotAFailedConnection(t *testing.T) {
	t.Parallel()
	d := open(t, pgtest.Empty(t).Config())
	for range d.Pool.Pool.Stat().MaxConns() {
		defer acquire(t, d).Release()
	}
	_, err := d.Stats(t.Context())
	require.Contains(t, database.Reason(err, limit, pg.Schema{}), "increase --timeout")
}

// The caller sets no deadline, as in a bulk action.
func TestTheTimeoutEndsEachKindOfStatementThatHangs(t *testing.T) {
	t.Parallel()
	d := open(t, pgtest.Empty(t).Config())
	const hang = `select pg_sleep(3600)`
	for name, send := range map[string]func() error{
		"a batch": func() error { return d.Pool.Trip(t.Context(), pg.Statement{SQL: hang}) },
		"a query": func() error { return d.Pool.QueryRow(t.Context(), hang).Scan(nil) },
	} {
		acquire(t, d).Release() // otherwise the limit could end the wait for a connection instead
		require.True(t, database.TooLong(send()), name)
	}
}

func TestEachBatchOfACallHasTheWholeTimeout(t *testing.T) {
	t.Parallel()
	config, err := pgxpool.ParseConfig("postgres://user@unused.example/shop")
	require.NoError(t, err)
	open(t, config)
	tracer := config.ConnConfig.Tracer.(pgx.BatchTracer)
	synctest.Test(t, func(t *testing.T) {
		for range 3 {
			ctx := tracer.TraceBatchStart(t.Context(), nil, pgx.TraceBatchStartData{})
			time.Sleep(limit - 1)
			require.NoError(t, ctx.Err())
			tracer.TraceBatchEnd(ctx, nil, pgx.TraceBatchEndData{})
			require.ErrorIs(t, ctx.Err(), context.Canceled, "the end releases the timer")
		}
	})
}
