package health_test

import (
	"context"
	"flag"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

var finished = flag.Int("finished", 20_000, "the number of finished jobs in TestStatsAndTheVerdictReadALimitedNumberOfPages")

// historySQL makes $1 finished jobs of ten tasks, one in a thousand of them a dead letter, and a day of figures.
const historySQL = `
with figures as (
  insert into rebase.activity
  select r.span, 't' || t, i, now() - i * r.span * interval '1 s', 100, 99, 1, 0, 10, 10, 1, 1
  from (values (60, 60), (1800, 48)) r (span, n), generate_series(0, r.n - 1) i, generate_series(0, 9) t
)
insert into rebase.jobs (task, status, dead, finished_at, last_error)
select 't' || i / 1000 % 10, case when i % 1000 = 0 then 'failed' else 'succeeded' end, i % 1000 = 0, now() - interval '3 days' * i / $1::int, 'boom'
from generate_series(1, $1::int) i`

// pagesSQL returns the number of pages of the schema that the transaction has fetched.
const pagesSQL = `select sum(pg_stat_get_xact_blocks_fetched(c.oid))::int from pg_class c where c.relnamespace = 'rebase'::regnamespace`

// Each state adds to the one before it.
func TestStatsAndTheVerdictReadALimitedNumberOfPages(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	s := newScene(t)
	s.Exec(historySQL, *finished)
	s.Exec(`insert into rebase.workers (id, host, tasks, concurrency, lease) select 'w', 'h', array_agg('t' || i), 5, '5 min' from generate_series(0, 9) i`)
	for _, state := range []struct {
		name, sql string
		pages     int
	}{
		{"20,000 jobs for later", `insert into rebase.jobs (task, lane, run_at) select 't' || i % 10, 'l' || i / 10 % 20, now() + interval '1 day' from generate_series(1, 20000) i`, 9_000},
		{"retries in all tasks", `insert into rebase.jobs (task, attempts, runs, last_error, run_at) select 't' || i % 10, 1, 1, 'boom', now() + interval '1 hour' from generate_series(1, 2000) i`, 12_000},
		{"backlogs in all tasks", `insert into rebase.jobs (task, lane, run_at, created_at)
			select 't' || i % 10, 'l' || i / 10 % 20, t, t from generate_series(1, 20000) i, lateral (select now() - interval '1 hour' + i * interval '100 ms' as t) x`, 19_000},
	} {
		s.Exec(state.sql)
		markAllVisible(t, s)
		s.Exec(`update rebase.workers set seen_at = now()`)
		tx := s.Begin(pgx.TxOptions{})
		pages := func() (n int) {
			require.NoError(t, tx.QueryRow(s.ctx, pagesSQL).Scan(&n))
			return n
		}
		before, rounds, began := pages(), 0, time.Now()
		_, err := health.Of(health.Operator(s.Q).Pool.ReadWith(s.ctx, readIn(t, tx, &rounds)), s.Q)
		require.NoError(t, err)
		t.Logf("%s: %d pages in %d rounds and %v", state.name, pages()-before, rounds, time.Since(began))
		require.Less(t, pages()-before, state.pages)
		require.NoError(t, tx.Rollback(s.ctx))
	}
}

// markAllVisible repeats vacuum until index-only scans read no page of the table. Vacuum cannot mark a page before the commits of its rows
// are flushed, or while autovacuum has an older snapshot.
func markAllVisible(t *testing.T, s *scene) {
	s.Exec(`update rebase.workers set seen_at = now() where set_config('synchronous_commit', 'on', true) = 'on'`) // flushes them
	deadline := time.Now().Add(time.Minute)
	for marked := false; !marked; {
		require.True(t, time.Now().Before(deadline), "vacuum does not mark all pages")
		s.Exec(`vacuum analyze rebase.jobs`)
		require.NoError(t, s.Pool.QueryRow(s.ctx, `select relallvisible = relpages from pg_class where oid = 'rebase.jobs'::regclass`).Scan(&marked))
	}
}

// readIn returns a reader that uses a transaction, and counts its rounds.
func readIn(t *testing.T, tx pgx.Tx, rounds *int) pg.Reader {
	return func(ctx context.Context, statements ...pg.Statement) error {
		*rounds++
		for _, st := range statements {
			if harness.LimitsACensus(st) {
				continue
			}
			rows, _ := tx.Query(ctx, st.SQL, st.Args...) // Err returns the error
			if st.Rows != nil {
				require.NoError(t, st.Rows(rows))
			}
			rows.Close()
			require.NoError(t, rows.Err())
		}
		return nil
	}
}
