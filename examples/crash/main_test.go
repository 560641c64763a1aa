// The test runs the whole program. Its workers are further processes of the test binary, so
// TestMain does the same as main.
package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) {
	if os.Getenv(nameVariable) != "" {
		if err := work(context.Background()); err != nil {
			fmt.Fprintln(os.Stderr, "crash:", err)
			os.Exit(1)
		}
		return
	}
	pgtest.Main(m)
}

// The jobs of a killed worker run again. None is lost, and none has two results. The history of
// the jobs shows that the kill interrupted some of them.
func TestKilledWorkersJobsComeBackAndAreRecordedOnce(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	pool := pgtest.New(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var out bytes.Buffer
	require.NoError(t, run(ctx, pgtest.URL(t, pool), &out))
	t.Log(out.String())
	require.Contains(t, out.String(), "enqueued 40, succeeded 40, ")
	require.Contains(t, out.String(), "no job was lost, and no effect happened twice")

	var crashed, twice int
	require.NoError(t, pool.QueryRow(t.Context(), `
		select (select count(*) from rebase.jobs where history->0->>'outcome' = 'crashed' and runs = 2),
			(select count(*) from rebase.jobs where runs <> jsonb_array_length(history))`).Scan(&crashed, &twice))
	require.Positive(t, crashed)
	require.LessOrEqual(t, crashed, 4, "at most one for each slot of the killed worker")
	require.Zero(t, twice)
}
