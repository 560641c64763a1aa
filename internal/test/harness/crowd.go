package harness

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

// The scenes in which the dashboard and the command line must do what their previews said.

// CrowdSizes returns the numbers of jobs for these scenes.
func CrowdSizes() []int {
	if Long() {
		return []int{20, 6000, 200_000}
	}
	return []int{20}
}

// A Crowd is the jobs of the task "crowd", with the ids from 1 on. An open transaction has added Latecomers more, which
// would be the first of a list.
type Crowd struct {
	*Rig
	dead bool
	tx   pgx.Tx
}

// The numbers of jobs that Meanwhile commits, ends and starts.
const (
	Latecomers   = 200
	CrowdEnded   = 3
	CrowdStarted = 2
)

// Crowd adds n jobs, which are dead letters, or else are scheduled.
func (r *Rig) Crowd(n int, dead bool) *Crowd {
	const fill = `
insert into rebase.jobs (task, status, dead, run_at, finished_at)
select 'crowd', case when $2::bool then 'failed' else 'pending' end, $2, now() + $3::interval, case when $2 then now() - interval '1 day' + $3::interval end
from generate_series(1, $1::int)`
	r.Exec(fill, n, dead, "2 hours")
	r.Exec(`analyze rebase.jobs`)
	c := &Crowd{Rig: r, dead: dead, tx: r.Begin(pgx.TxOptions{})}
	_, err := c.tx.Exec(r.T.Context(), fill, Latecomers, dead, "1 hour")
	require.NoError(r.T, err)
	return c
}

// Meanwhile commits the transaction. A worker then runs the first jobs to their end, and the next ones start.
func (c *Crowd) Meanwhile() {
	require.NoError(c.T, c.tx.Commit(c.T.Context()))
	for id := int64(1); id <= CrowdEnded+CrowdStarted; id++ {
		if c.dead {
			require.NoError(c.T, c.Q.Retry(c.T.Context(), id))
		}
		c.Exec(`update rebase.jobs set run_at = now() where id = $1`, id)
		if id > CrowdEnded {
			c.Claimed(id)
		}
	}
	require.Equal(c.T, CrowdEnded, c.Once("crowd", nil, Succeed))
	c.Exec(`create table before as select id, status, run_at from rebase.jobs`)
}

// RequireChanged requires that n jobs have changed since Meanwhile, and that the preview has counted them all. It has
// counted the jobs up to the id last.
func (c *Crowd) RequireChanged(n, last int) {
	changed := List[int64](c.Rig, `
select b.id from before b left join rebase.jobs j using (id)
where (j.status, j.run_at) is distinct from (b.status, b.run_at)
order by b.id`)
	require.Equal(c.T, n, len(changed))
	require.LessOrEqual(c.T, changed[n-1], int64(last))
}

// Sequences adds n jobs of the task "import" to a few sequences, and starts a worker with free slots, on which the first
// job of each sequence hangs. The result requires that all jobs are cancelled, and that no other one has started.
func (r *Rig) Sequences(n int) (requireNoStart func()) {
	const sequences, part = 5, 10_000
	for left := n; left > 0; left -= part {
		r.Exec(`select count(*) from rebase.enqueue_many((
			select jsonb_agg(jsonb_build_object('task', 'import', 'sequence', 's' || i % $2::int)) from generate_series(1, $1::int) i))`, min(left, part), sequences)
	}
	r.Exec(`analyze`)
	running := r.Handle("import", &rebase.WorkerOptions{Concurrency: 2 * sequences}, UntilDone)
	r.Until(func() bool { return r.Count(`status = 'running'`) == sequences }, "the first jobs run")
	return func() {
		require.Equal(r.T, n, r.Count(`status = 'cancelled'`))
		require.NoError(r.T, running.Stop())
		require.Equal(r.T, sequences, r.Count(`runs > 0`))
	}
}

// Orders adds n jobs of the task "order", which await the signal "paid". The result sends it to the first one.
func (r *Rig) Orders(n int) (pay func() (id int64)) {
	const paid = rebase.Signal[any]("paid")
	ids := r.EnqueueMany("order", n, nil)
	r.Once("order", nil, func(ctx context.Context, job *rebase.Job) error {
		_, _, err := paid.Await(ctx, job, 0)
		return err
	})
	return func() int64 {
		require.NoError(r.T, paid.Send(r.T.Context(), r.Q, ids[0], nil))
		return ids[0]
	}
}
