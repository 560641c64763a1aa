// The test runs the whole program, on a database of its own.
package main

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// A delayed job starts when it is due: not earlier, and not only at a later poll. The test reads
// the start times from the table. The limit of 2 s allows for a busy machine, and is far below the
// 30 s between two polls.
func TestDelayedJobsStartWhenDue(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	pool := pgtest.New(t)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	var out bytes.Buffer
	require.NoError(t, run(ctx, pgtest.URL(t, pool), &out, pgtest.Logger(t)))
	t.Log(out.String())
	require.Regexp(t, `(?s)due in 1s, started .* due in 2s, started .* due in 5s, started `, out.String())

	var n int
	var least, most time.Duration
	require.NoError(t, pool.QueryRow(t.Context(), `
		select count(*), min(started_at - run_at), max(started_at - run_at) from rebase.jobs where status = 'succeeded'`).Scan(&n, &least, &most))
	require.Equal(t, len(delays), n)
	require.GreaterOrEqual(t, least, time.Duration(0))
	require.Less(t, most, 2*time.Second)
}
