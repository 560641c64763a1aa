package costs_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A caller who wants counts does not pay for the symptoms, or for a count of future jobs that no vacuum has seen. The
// jobs of 20 tasks and 50 lanes alternate in the table, so each job that Stats reads costs a buffer.
func TestTheCostOfStatsWithLateJobs(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	direct := harness.NewRigOn(t, pgtest.New(t))
	q := &queue{ctx: t.Context()}
	q.Rig, q.proxy = direct.Behind()
	q.meter = must(pgx.Connect(q.ctx, pgtest.URL(t, direct.Pool)))(q)
	defer q.meter.Close(q.ctx)
	q.Exec(noAutovacuumSQL)
	q.Exec(`insert into rebase.jobs (task, status, finished_at) select 't' || i % 20, 'succeeded', now() from generate_series(1, 100000) i`)
	var tasks []string
	for i := range 20 {
		tasks = append(tasks, fmt.Sprint("t", i))
		q.Ran(tasks[i], 20, 39*time.Minute)
	}
	q.IdleWorker(tasks...)
	for _, c := range []struct {
		jobs    int
		due     string
		buffers int
	}{{4000, "-40 min", 6000}, {50_000, "1 day", 18_000}} {
		q.Exec(`insert into rebase.jobs (task, lane, run_at)
			select 't' || i % 20, 'l' || i / 20 % 50, now() + $2::interval from generate_series(1, $1::int) i`, c.jobs, c.due)
		q.Exec(`analyze rebase.jobs`)
		q.start()
		s := q.Stats()
		buffers := q.read().buffers - q.began.buffers
		t.Logf("with %d jobs that are due in %s: %d buffers", c.jobs, c.due, buffers)
		require.Less(t, buffers, c.buffers)
		require.Equal(t, 200, s.Tasks[0].Ready)
	}
}
