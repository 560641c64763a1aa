package wire_test

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/wire"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

func TestACounterCountsTransactionsHoweverTheyAreSent(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	var c wire.Counter
	pool := pgtest.NewWith(t, func(cfg *pgxpool.Config) { cfg.ConnConfig.Tracer = &c })
	counted := func(f func() error) [2]int64 {
		trips, transactions := c.Trips.Load(), c.Transactions.Load()
		require.NoError(t, f())
		return [2]int64{c.Trips.Load() - trips, c.Transactions.Load() - transactions}
	}
	batch := func(statements ...string) func() error {
		return func() error {
			b := &pgx.Batch{}
			for _, sql := range statements {
				b.Queue(sql)
			}
			return pool.SendBatch(t.Context(), b).Close()
		}
	}
	require.Equal(t, [2]int64{1, 1}, counted(func() error { _, err := pool.Exec(t.Context(), "select 1"); return err }))
	require.Equal(t, [2]int64{1, 1}, counted(batch("select 1", "select 2")), "a batch is one transaction")
	require.Equal(t, [2]int64{1, 1}, counted(batch("begin", "select 1", "commit")))
	require.Equal(t, [2]int64{3, 1}, counted(func() error {
		return pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error { _, err := tx.Exec(t.Context(), "select 1"); return err })
	}))
}
