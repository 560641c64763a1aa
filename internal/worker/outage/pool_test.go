package outage_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/worker/outage"
)

func TestMain(m *testing.M) {
	outage.PoolInterval = 10 * time.Millisecond
	pgtest.Main(m)
}

func oneConnection(c *pgxpool.Config) { c.MaxConns = 1 }

// staysStuck takes the samples of more than a minute, and calls between before each of them.
func staysStuck(r *harness.Rig, between func()) bool {
	watch := outage.PoolWatch{Pool: r.Pool}
	for range 14 {
		between()
		if watch.Stuck(r.T.Context()) {
			return true
		}
	}
	return false
}

func findings(r *harness.Rig) []health.Finding {
	report, err := health.Of(r.T.Context(), r.Q)
	require.NoError(r.T, err)
	return report.Findings
}

func TestAWorkerWarnsOnceIfAQueryInsideStepTxWaitsForThePool(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	r := d.Another(oneConnection)
	id := d.Enqueue("t", nil)
	waiting, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	worker := r.Handle("t", nil, func(ctx context.Context, job *rebase.Job) error {
		_, err := rebase.StepTx(ctx, job, "reserve", func(context.Context, pgx.Tx) (bool, error) {
			return r.Pool.Ping(waiting) == nil, nil
		})
		return err
	})
	r.Logged(1, "the pool is stuck", "StepTx", "The pool is stuck", "max_conns=1")
	const sessions = `select sessions from pg_stat_database where datname = current_database()`
	before := harness.Ask[int](d, sessions)
	d.Until(func() bool { return harness.Ask[int](d, sessions) > before+8 }, "the watch queries the server again")
	d.Until(func() bool { return len(findings(d)) == 1 }, "the verdict has a finding")
	require.Equal(t, health.KindStuckPool, findings(d)[0].Kind)
	require.Equal(t, health.Watch, findings(d)[0].Level)
	require.NotContains(t, d.Stats().Totals, "stuck_pool")
	giveUp()
	d.Ends(id, rebase.StatusSucceeded)
	d.UntilWithoutHeartbeats(func() bool { return len(findings(d)) == 0 }, "the finding ends")
	require.NoError(t, worker.Stop())
	require.Len(t, r.Log.Matching("the pool is stuck"), 1)
}

func TestAFullPoolIsNotStuckWhileItGivesOutConnections(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t).Another(oneConnection)
	require.False(t, staysStuck(r, func() {}), "an unused pool")
	conn, err := r.Pool.Acquire(t.Context())
	require.NoError(t, err)
	defer func() { conn.Release() }()
	require.False(t, staysStuck(r, func() {
		conn.Release()
		conn, err = r.Pool.Acquire(t.Context())
		require.NoError(t, err)
	}))
	require.True(t, staysStuck(r, func() {}), "a leak")
}

func TestAPoolFullOfLongStatementsIsStuckOnlyIfTheyWaitForLocks(t *testing.T) {
	t.Parallel()
	for wait, statement := range map[string]string{"Timeout": `select pg_sleep(3600)`, "Lock": `delete from rebase.jobs`} {
		t.Run(wait, func(t *testing.T) {
			d := harness.NewRig(t)
			r := d.Another(oneConnection)
			defer d.Hold(d.Enqueue("t", nil))()
			var running sync.WaitGroup
			t.Cleanup(running.Wait)
			running.Go(func() { _, _ = r.Pool.Exec(t.Context(), statement) })
			const waits = `select exists (select from pg_stat_activity where datname = current_database() and query = $1 and wait_event_type = $2)`
			d.Until(func() bool { return harness.Ask[bool](d, waits, statement, wait) }, "the statement runs")
			require.Equal(t, wait == "Lock", staysStuck(r, func() {}))
		})
	}
}

func TestAPoolIsNotStuckWhileItsConnectionsSendOrReceiveRows(t *testing.T) {
	t.Parallel()
	for wait, statement := range map[string]string{
		"ClientRead":  `copy rebase.jobs from stdin`,
		"ClientWrite": `select repeat('x', 10000), generate_series(1, 1000000)`,
	} {
		t.Run(wait, func(t *testing.T) {
			d := harness.NewRig(t)
			r := d.Another(oneConnection)
			conn, err := r.Pool.Acquire(t.Context())
			require.NoError(t, err)
			defer conn.Release()
			conn.Conn().PgConn().Exec(t.Context(), statement) // does not wait for the reply
			const waits = `select exists (select from pg_stat_activity where datname = current_database() and query = $1 and wait_event = $2)`
			d.Until(func() bool { return harness.Ask[bool](d, waits, statement, wait) }, "the server waits for the client")
			require.False(t, staysStuck(r, func() {}))
		})
	}
}
