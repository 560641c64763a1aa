package behaviour_test

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A service that runs no worker has no log message about the pooler, so its errors must contain the next step.
func TestCallsNameAPoolerThatLosesPreparedStatements(t *testing.T) {
	t.Parallel()
	for name, call := range map[string]func(*testing.T, *rebase.Queue) error{
		"Enqueue": func(t *testing.T, q *rebase.Queue) error {
			_, err := q.Enqueue(t.Context(), "mail", nil, nil)
			return err
		},
		"Count": func(t *testing.T, q *rebase.Queue) error {
			_, err := q.Count(t.Context(), rebase.Filter{})
			return err
		},
		"Migrate":   func(t *testing.T, q *rebase.Queue) error { return q.Migrate(t.Context()) },
		"PauseTask": func(t *testing.T, q *rebase.Queue) error { return q.PauseTask(t.Context(), "mail") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.NewWith(t, func(c *pgxpool.Config) { c.MaxConns = 1 })
			q := rebase.New(pool, nil)
			require.NoError(t, call(t, q))
			_, err := pool.Exec(t.Context(), "deallocate all") // as on another server connection
			require.NoError(t, err)
			require.ErrorContains(t, call(t, q), pg.PoolerAdvice)
		})
	}
}
