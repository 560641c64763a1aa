package retention_test

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestAPurgeReadsEachOfTheJobsThatEndedAtOneTimeAFewTimes(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	const n = 12_000
	r := harness.NewRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.MaxConns = 1 }))
	r.StopAutovacuum()
	addKeyed(r, "cancelled", 1, n, "4 days", "0")
	purgeAsCounted(r, 3*day, "cancelled")
	r.Exec(`select pg_stat_force_next_flush()`)
	read := harness.Ask[int](r, `select idx_tup_read::int from pg_stat_user_indexes where indexrelid = 'rebase.jobs_finished_at'::regclass`)
	t.Logf("%.1f index entries for each job", float64(read)/n)
	require.Zero(t, r.Jobs())
	require.Less(t, read, 5*n, "reading the remaining jobs for each page costs more than 8 for each job")
}
