package retention_test

// Retention keeps up: on a busy queue, and with RunOnce alone.

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// expire inserts jobs that have just become old enough, and that ended after all earlier ones.
func expire(r *harness.Rig, n int) {
	r.Exec(`insert into rebase.jobs (task, status, finished_at)
		select 'old', 'succeeded', clock_timestamp() - interval '3 days 1 s' from generate_series(1, $1)`, n)
}

// leave inserts an old dead letter, an expired key and the row of a dead worker.
func leave(r *harness.Rig) {
	r.Exec(`insert into rebase.jobs (task, status, dead, finished_at) values ('old', 'failed', true, now() - interval '1 year');
		insert into rebase.keys (task, key_hash, until) values ('old', 'k', now() - interval '1 day');
		insert into rebase.workers (id, host, tasks, concurrency, lease, seen_at) values ('gone', '', '{}', 1, '1 min', now() - interval '1 day')`)
}

func left(r *harness.Rig) []string {
	return harness.List[string](r, `select 'a dead letter' from rebase.jobs where dead
		union all select 'a key' from rebase.keys union all select 'a worker' from rebase.workers where id = 'gone'`)
}

func TestEachPhaseGetsItsTurnWhileJobsExpireFasterThanTheyAreDeleted(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	leave(r)
	s := purger(r, nil, nil)
	require.NoError(t, s.ReadSchema())
	for range 3 {
		expire(r, 1100)
		_, err := s.PurgeTurn()
		require.NoError(t, err)
	}
	require.Empty(t, left(r))
}

func TestASweepEndsAlthoughMoreJobsKeepExpiring(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	s := purger(r, nil, nil)
	more := true
	for turn := 0; more && turn < 10; turn++ {
		expire(r, 3)
		var err error
		more, err = s.PurgeTurn()
		require.NoError(t, err)
	}
	require.False(t, more, "the sweep deletes a few jobs in each transaction indefinitely")
}

func TestRunOnceFinishesTheSweep(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	leave(r)
	expire(r, 2100)
	r.Enqueue("t", nil)
	require.Equal(t, 1, r.Once("t", nil, harness.Succeed))
	require.Empty(t, left(r))
	require.Equal(t, 1, r.Jobs())
}

// The archive adds as many old jobs as it gets, so the sweep has no end.
func TestRunOnceLeavesALargeBacklogOfOldJobsToTheNextCall(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	r := harness.NewRig(t)
	expire(r, 2000)
	archive := func(_ context.Context, _ pgx.Tx, jobs []*rebase.Job) error {
		expire(r, len(jobs))
		return nil
	}
	w := r.Worker(&rebase.WorkerOptions{Retention: rebase.Retention{Archive: archive}})
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	_, err := w.RunOnce(ctx)
	require.NoError(t, err)
	require.NoError(t, ctx.Err(), "RunOnce has not returned by itself")
	require.Positive(t, r.Jobs())
}
