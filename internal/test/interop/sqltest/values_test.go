package sqltest_test

// The application's own statements have the same effect through rebase.SQL as through pgx.

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

type sealed string

func (s *sealed) Value() (driver.Value, error) { return "sealed " + string(*s), nil }

func TestTheAdapterTreatsValuesAsPgxDoes(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, pool *pgxpool.Pool, _ *rebase.Queue, begin func() (rebase.SQLTx, func() error, func() error)) {
		original, _, rollback := begin()
		defer rollback()
		ctx, tx := t.Context(), rebase.SQL(original)
		for name, c := range map[string]struct {
			sql            string
			arg, want, got any
		}{
			"valuer":    {`select $1::text`, new(sealed("a")), new(string), new(string)},
			"duration":  {`select $1::interval::text`, time.Second, new(string), new(string)},
			"pq.Array":  {`select $1::text[]::text`, pq.Array([]string{"a b"}), new(string), new(string)},
			"to slice":  {`select $1::bigint[]`, []int64{1, 2}, new([]int64), new([]int64)},
			"to span":   {`select $1::interval`, new(time.Hour), new(time.Duration), new(time.Duration)},
			"to map":    {`select $1::text::jsonb`, `{"a": 1}`, new(map[string]int), new(map[string]int)},
			"to no one": {`select $1::int`, 1, nil, nil},
		} {
			t.Run(name, func(t *testing.T) {
				require.NoError(t, pool.QueryRow(ctx, c.sql, c.arg).Scan(c.want))
				require.NoError(t, tx.QueryRow(ctx, c.sql, c.arg).Scan(c.got))
				require.Equal(t, c.want, c.got)
			})
		}
		tag, err := tx.Exec(ctx, `insert into rebase.paused (task) values ('a'), ('b')`)
		require.NoError(t, err)
		require.Equal(t, "INSERT 0 2", tag.String())
		rows, err := tx.Query(ctx, `delete from rebase.paused returning task`)
		require.NoError(t, err)
		rows.Close()
		require.Equal(t, "DELETE 2", rows.CommandTag().String())
	})
}

func TestTheAdapterLetsAHandlerUnderTestReadAndFail(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, _ *pgxpool.Pool, q *rebase.Queue, begin func() (rebase.SQLTx, func() error, func() error)) {
		original, _, rollback := begin()
		defer rollback()
		tx, w := rebase.SQL(original), rebase.NewWorker(q, nil)
		greet.Handle(w, func(ctx context.Context, _ *rebase.Job, _ string) error {
			_, err := original.QueryContext(ctx, `select 1/0`)
			return rebase.Permanent(err)
		}, nil)
		hello.Handle(w, func(ctx context.Context, job *rebase.Job, payload string) error {
			require.Equal(t, "new", payload)
			counts, err := q.Count(ctx, rebase.Filter{Parent: job.ID})
			require.NoError(t, err)
			require.Equal(t, map[rebase.Status]int{rebase.StatusFailed: 1}, counts)
			_, err = q.Explain(ctx, job.ID)
			require.NoError(t, err)
			_, err = q.Stats(ctx)
			return err
		}, nil)
		_, err := hello.EnqueueTx(t.Context(), q, tx, "old", &rebase.EnqueueOptions{IdempotencyKey: "k", Children: []rebase.Item{greet.Item("", nil)}})
		require.NoError(t, err)
		_, err = hello.EnqueueTx(t.Context(), q, tx, "new", &rebase.EnqueueOptions{IdempotencyKey: "k", Replace: true})
		require.NoError(t, err)
		require.Equal(t, rebase.EventDead, rebasetest.WorkOne(t, tx, w, greet).Outcome)
		require.NoError(t, rebasetest.WorkOne(t, tx, w, hello).Err)
	})
}

// dropping passes no arguments to its transaction, like bun.Tx.
type dropping struct{ *sql.Tx }

func (d dropping) QueryContext(ctx context.Context, query string, _ ...any) (*sql.Rows, error) {
	return d.Tx.QueryContext(ctx, query)
}

func TestTheAdapterNamesTheTransactionInsideAWrapperThatDropsArguments(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	for _, driver := range []string{"pgx", "lib/pq"} {
		db := open(t, driver, pool)
		defer db.Close()
		tx, err := db.BeginTx(t.Context(), nil)
		require.NoError(t, err)
		defer tx.Rollback()
		_, err = hello.EnqueueTx(t.Context(), rebase.New(pool, nil), rebase.SQL(dropping{tx}), "a", nil)
		require.ErrorContains(t, err, "tx.Tx")
	}
}

// french is a dropping wrapper on a server whose lc_messages is French.
type french struct{ dropping }

func (f french) QueryContext(ctx context.Context, query string, _ ...any) (*sql.Rows, error) {
	rows, err := f.dropping.QueryContext(ctx, query)
	if e, ok := errors.AsType[*pq.Error](err); ok {
		e.Message = "il n'y a pas de paramètre $1"
	}
	return rows, err
}

func TestTheAdapterRecognisesDroppedArgumentsInAnyLanguage(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	tx, err := openPQ(t, pgtest.URL(t, pool)).BeginTx(t.Context(), nil)
	require.NoError(t, err)
	defer tx.Rollback()
	_, err = hello.EnqueueTx(t.Context(), rebase.New(pool, nil), rebase.SQL(french{dropping{tx}}), "a", nil)
	require.ErrorContains(t, err, "tx.Tx")
}
