package sqltest_test

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestADurationFollowsTheTypeOfItsParameter(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, pool *pgxpool.Pool, _ *rebase.Queue, begin func() (rebase.SQLTx, func() error, func() error)) {
		harness.NewRigOn(t, pool).Exec(`
			create domain span as interval;
			create table timeouts (nanos bigint, span span, doc jsonb);
			create procedure add(s interval) language sql as 'insert into timeouts (span) values (s)'`)
		original, _, rollback := begin()
		defer rollback()
		ctx, tx := t.Context(), rebase.SQL(original)
		for _, d := range []time.Duration{time.Second, time.Minute} {
			_, err := tx.Exec(ctx, `insert into timeouts values ($1, $2, $3); -- it's 100%`, d, &d, d)
			require.NoError(t, err)
		}
		_, err := tx.Exec(ctx, `call add($1)`, time.Hour)
		require.NoError(t, err)
		var rows string
		require.NoError(t, tx.QueryRow(ctx, `select string_agg(t::text, ' ' order by span) from timeouts t where span >= $1`, time.Second).Scan(&rows))
		require.Equal(t, "(1000000000,00:00:01,1000000000) (60000000000,00:01:00,60000000000) (,01:00:00,)", rows)

		var left int
		require.NoError(t, tx.QueryRow(ctx, `select count(*) from pg_prepared_statements where from_sql`).Scan(&left))
		require.Zero(t, left)
		_, err = tx.Exec(ctx, `select $1 from missing`, time.Second)
		require.ErrorContains(t, err, `"missing" does not exist`)
	})
}
