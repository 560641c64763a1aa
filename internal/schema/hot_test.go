package schema_test

// A claim and a renewal change no column that an index names, so PostgreSQL makes them HOT
// updates: no index entry is written for a job between its enqueue and its end. It is what
// the speed of the queue rests on, and one careless index would end it.

import (
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgserver"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// No index of rebase.jobs names, as a column or in its
// predicate, anything that a claim or a renewal writes.
func TestNoIndexNamesAColumnThatAClaimOrARenewalWrites(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	rows, err := pool.Query(t.Context(), `
		select c.relname || ': ' || coalesce(pg_get_expr(i.indpred, i.indrelid), '') || ' ' || coalesce(pg_get_expr(i.indexprs, i.indrelid), '') || ' ' || (
			select string_agg(a.attname, ' ') from pg_attribute a where a.attrelid = i.indexrelid)
		from pg_index i
		join pg_class c on c.oid = i.indexrelid
		where i.indrelid = 'rebase.jobs'::regclass`)
	require.NoError(t, err)
	indexes, err := pgx.CollectRows(rows, pgx.RowTo[string])
	require.NoError(t, err)
	require.GreaterOrEqual(t, len(indexes), 6)
	for _, index := range indexes {
		for _, column := range []string{"status", "fence", "attempts", "runs", "locked_by", "locked_until", "started_at", "updated_at"} {
			require.NotContains(t, strings.FieldsFunc(index, notInName), column, index)
		}
	}
}

func notInName(r rune) bool { return r != '_' && (r < 'a' || r > 'z') }

// A change contains the counts of pg_stat for the updates of rebase.jobs.
type change struct{ updates, hot int64 }

func changes(t *testing.T, pool *pgxpool.Pool) (c change) {
	// A backend reports its statistics when it is idle, or immediately if this is requested.
	err := pool.QueryRow(t.Context(), "select n_tup_upd, n_tup_hot_upd from pg_stat_user_tables where relid = 'rebase.jobs'::regclass").Scan(&c.updates, &c.hot)
	require.NoError(t, err)
	return c
}

// untilChanged waits until the statistics contain the given number of further updates, requires
// that there are no more, and returns how many of them were HOT.
func untilChanged(t *testing.T, pool *pgxpool.Pool, before change, updates int64) (hot int64) {
	t.Helper()
	var now change
	require.Eventually(t, func() bool {
		now = changes(t, pool)
		return now.updates-before.updates >= updates
	}, harness.Patience, 50*time.Millisecond, "%d more updates", updates)
	require.Equal(t, updates, now.updates-before.updates)
	return now.hot - before.hot
}

// undisturbed returns a pool on a server of the test's own, on which no other session holds a
// transaction open. A page that is full takes a HOT update only once it has been pruned, and
// pruning leaves the row versions that a snapshot may need; a snapshot's xmin counts the
// transactions of all databases of the server, including those of other tests.
func undisturbed(t *testing.T) *pgxpool.Pool {
	t.Helper()
	server := pgtest.Server(t, pgserver.Config{Settings: map[string]string{"autovacuum": "off"}})
	pool, err := pgxpool.New(t.Context(), server.URL("postgres"))
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	require.NoError(t, rebase.New(pool, nil).Migrate(t.Context()))
	return pool
}

// Of 3,000 jobs, each claimed and then renewed, every claim is HOT and every renewal
// is, even when all jobs of a page are renewed in one transaction. (Rows so small that a page
// can't hold all of them twice, once they are claimed, would not be: here they are of 400
// bytes.)
func TestEveryClaimAndEveryRenewalIsHOT(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	pool := undisturbed(t)
	const n = 3000
	harness.EnqueueMany(t, pool, "hot", n, nil)
	s := harness.NewStepper(t, pool, nil, "hot")

	before := changes(t, pool)
	for claimed := 0; claimed < n; {
		holds, err := s.Claim("hot", 500, true, false)
		require.NoError(t, err)
		require.NotEmpty(t, holds)
		claimed += len(holds)
		for _, h := range holds {
			s.Begin(h)
		}
	}
	s.Disconnect() // which makes the backend report
	require.EqualValues(t, n, untilChanged(t, pool, before, n), "claims that are HOT")

	before = changes(t, pool)
	require.NoError(t, s.Renew())
	s.Disconnect()
	require.EqualValues(t, n, untilChanged(t, pool, before, n), "renewals that are HOT")
}

// Every claim is also HOT if the results of earlier claims have taken room on its page. The results are not HOT, because a
// job that has ended moves from one index to another. The test takes the worker's steps one at a time: PostgreSQL does not
// prune a page while another session reads it, so a few claims of a running worker find no room.
func TestEveryClaimOfADrainIsHOT(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	pool := undisturbed(t)
	const n = 4000
	harness.EnqueueMany(t, pool, "hot", n, nil)
	s := harness.NewStepper(t, pool, nil, "hot")

	before := changes(t, pool)
	for claimed, round := 0, 0; claimed < n; round++ {
		size := 1 + round%40 // so that claims end at each position of a page
		holds, err := s.Claim("hot", size, false, false)
		require.NoError(t, err)
		require.NotEmpty(t, holds)
		claimed += len(holds)
		for _, h := range holds {
			s.Begin(h)
			s.Finish(h, nil)
		}
		require.NoError(t, s.Record())
	}
	s.Disconnect() // which makes the backends report
	require.EqualValues(t, n, untilChanged(t, pool, before, 2*n), "claims that are HOT")
}

// PostgreSQL reads a table's CHECK constraints from their stored text for each statement again, which
// with eight of them was most of what a single insert cost the server. So there is one; of domains it
// reads them once a session.
func TestATableOfJobsHasOneCheck(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	rows, err := pool.Query(t.Context(), `
		select conrelid::regclass || ': ' || conname from pg_constraint where contype = 'c' and connamespace = 'rebase'::regnamespace and conrelid <> 0
		and conrelid in ('rebase.jobs'::regclass, 'rebase.claims'::regclass)`)
	require.NoError(t, err)
	checks, err := pgx.CollectRows(rows, pgx.RowTo[string])
	require.NoError(t, err)
	require.Equal(t, []string{"rebase.jobs: jobs_status"}, checks)
}
