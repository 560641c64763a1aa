//go:build unix

package fleet

import (
	"context"
	"io"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/child"
	"github.com/rebasejobs/rebase/internal/test/pgserver"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// TestMain makes the test binary a worker when it is started as one.
func TestMain(m *testing.M) {
	if child.Is() {
		os.Exit(workerMain())
	}
	pgtest.Main(m)
}

// newBench is a small bench on a database of its own.
func newBench(t *testing.T, pool *pgxpool.Pool) *bench {
	t.Helper()
	return &bench{
		url: pgtest.URL(t, pool), pool: pool,
		q:         rebase.New(pool, &rebase.Options{Logger: slog.New(slog.NewTextHandler(io.Discard, nil))}),
		laneSlots: 10, processes: 4, slots: 25, jobs: 3000, timed: 500, handler: 10 * time.Millisecond,
		idlers: 6, probes: 5, idleFor: 2 * time.Second,
		clients: 100, serverConns: 5, enqueueFor: time.Second,
	}
}

func deadline(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// Any number of processes drain one table, each job is run once, and no worker loses a lease. A
// worker has three connections, whatever its slots.
func TestFourProcessesDrainATableAndRunEachJobOnce(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBench(t, pgtest.New(t))
	r, err := b.workersRun(deadline(t))
	require.NoError(t, err)
	require.Equal(t, 3*b.processes, r.connections)
	require.Zero(t, r.lost)
	require.Zero(t, r.expired)
	require.Len(t, r.drains, 2)
	for i, n := range []int{b.jobs, b.timed} {
		d := r.drains[i]
		require.Equal(t, n, d.jobs)
		require.EqualValues(t, n, d.succeeded)
		require.EqualValues(t, n, d.runs)
		require.LessOrEqual(t, int64(n)-d.once, r.released, "only a job that was given back unbegun may be claimed twice")
		if i == 1 { // alone one process would need 200 ms, far longer than it takes the others to wake
			require.Greater(t, d.workers, 1, "one process ran everything")
		}
		require.Positive(t, d.took)
	}
	require.GreaterOrEqual(t, r.drains[1].took, b.handler)
}

// The fallback poll is switched off, so an idle worker sends at most a last poll for stragglers, and only a wake-up
// can start a single job. On a server of its own: others' open
// transactions would keep the workers from falling asleep for good.
func TestIdleProcessesAreQuietAndASingleJobWakesOne(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	server := pgtest.Server(t, pgserver.Config{})
	pool, err := pgxpool.New(t.Context(), server.URL("postgres"))
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	b := newBench(t, pool)
	require.NoError(t, b.q.Migrate(t.Context()))
	r, err := b.idleRun(deadline(t))
	require.NoError(t, err)
	require.Equal(t, 3*b.idlers, r.connections)
	require.Len(t, r.looked, b.probes)
	require.EqualValues(t, b.probes, r.runs)
	for _, n := range r.looked {
		require.Positive(t, n, "a job ran, but no poll was counted")
		require.LessOrEqual(t, n, b.idlers)
	}
}

// Enqueues go through PgBouncer in transaction mode, from twenty times as many clients as it has
// server connections; none fails, and a worker with a direct address runs each job once.
func TestManyClientsEnqueueThroughAPoolerAndEachJobRunsOnce(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBench(t, pgtest.New(t))
	r, err := b.enqueuersRun(deadline(t))
	pgtest.SkipWithoutPooler(t, err)
	require.NoError(t, err)
	require.Zero(t, r.failed)
	require.GreaterOrEqual(t, r.enqueued, int64(b.clients), "a client enqueued nothing")
	require.EqualValues(t, r.enqueued, r.drained.succeeded)
	require.EqualValues(t, r.enqueued, r.drained.runs)
	require.LessOrEqual(t, r.connections, b.serverConns+3+int(b.pool.Stat().MaxConns()))
}

// A worker that can't work is an error of the part, and not a fleet that is one short.
func TestAWorkerThatEndsEarlyIsAnError(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newBench(t, pgtest.Empty(t)) // its workers find no schema
	_, err := b.fleet(deadline(t), 1, workerConfig{Slots: 1})
	require.ErrorContains(t, err, "a worker has ended too early")
}

// A figure is refused unless everything was done once.
func TestAResultWithALostOrDoubledJobIsRefused(t *testing.T) {
	t.Parallel()
	good := func() *workersResult {
		return &workersResult{drains: []*drained{{jobs: 10, succeeded: 10, runs: 10, once: 10}}}
	}
	require.NoError(t, good().check())
	for name, spoil := range map[string]func(*workersResult){
		"a job did not succeed": func(r *workersResult) { r.drains[0].succeeded = 9 },
		"a handler ran twice":   func(r *workersResult) { r.drains[0].runs = 11 },
		"a lease was lost":      func(r *workersResult) { r.lost = 1 },
		"a lease expired":       func(r *workersResult) { r.expired = 1 },
	} {
		r := good()
		spoil(r)
		require.Error(t, r.check(), name)
	}
}
