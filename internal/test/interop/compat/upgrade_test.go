package compat

import (
	"bytes"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

// rows returns what the released columns of a table contain.
func rows(t *testing.T, pool *pgxpool.Pool, sql string) []string {
	t.Helper()
	found, err := pool.Query(t.Context(), sql)
	require.NoError(t, err)
	all, err := pgx.CollectRows(found, pgx.RowTo[string])
	require.NoError(t, err)
	return all
}

// The last release has filled and used a database. The current one migrates it, works next to the last one, is rolled back, and works again.
// Nothing is lost, and no manual step is needed.
func TestADatabaseOfTheLastReleaseCanBeUpgradedRolledBackAndUpgradedAgain(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	eachRelease(t, func(t *testing.T, release string) {
		fill, last, current := build(t, release, "fill"), build(t, release, "worker"), build(t, today, "worker")
		pool := pgtest.Empty(t)
		run(t, fill, pool)
		const finished = `select (to_jsonb(j) - 'detailed')::text from rebase.jobs j where finished_at is not null and task <> 'job' order by id`
		const schedules = `select to_jsonb(s)::text from rebase.schedules s order by id`
		before, plans := rows(t, pool, finished), rows(t, pool, schedules)
		require.Len(t, before, 40)
		require.Len(t, plans, 2)

		// Upgrade. The last release is still working.
		kill := start(t, last, pool, "job")
		q := rebase.New(pool, nil)
		require.NoError(t, q.Migrate(t.Context()))
		sealer, err := webhook.AESGCM(bytes.Repeat([]byte{7}, 32))
		require.NoError(t, err)
		store := webhook.NewPGStore(pool, sealer)
		require.NoError(t, store.Migrate(t.Context()))
		stop := start(t, current, pool, "job")
		until(t, pool, "count(*) filter (where task = 'job' and status = 'succeeded') >= 60")

		// Roll back.
		stop()
		enqueue(t, q, "job", 20, 20)
		until(t, pool, "count(*) filter (where task = 'job' and status = 'succeeded') >= 80")
		kill()

		// Upgrade again.
		enqueue(t, q, "job", 20, 20)
		start(t, current, pool, "job")
		until(t, pool, "count(*) filter (where task = 'job' and status = 'succeeded') = 120")

		require.Equal(t, before, rows(t, pool, finished), "finished jobs")
		require.Equal(t, plans, rows(t, pool, schedules), "schedules")
		n, err := q.Redrive(t.Context(), rebase.Filter{Task: "bad"}, 0)
		require.NoError(t, err)
		require.Equal(t, 20, n)
		endpoint, err := store.Endpoint(t.Context(), "customer")
		require.NoError(t, err)
		require.Equal(t, "https://example.org/hooks", endpoint.URL)
		require.Equal(t, "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", endpoint.Secrets[0].Reveal())
		for _, s := range rows(t, pool, `select id from rebase.schedules order by id`) {
			require.NoError(t, q.FireSchedule(t.Context(), s))
		}
		until(t, pool, "count(*) filter (where task = 'job' and status = 'succeeded') = 122")
	})
}
