package repository_test

// These tests run the query that docs/reference/workflows.md gives for deleting an old branch, as a reader.

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func oldBranchQuery(t *testing.T) string {
	page, err := os.ReadFile(harness.Root("docs/reference/workflows.md"))
	require.NoError(t, err)
	_, section, found := strings.Cut(string(page), "\n## Does a job still need the old branch?\n")
	require.True(t, found)
	_, query, _ := strings.Cut(section, "```sql\n")
	query, _, _ = strings.Cut(query, "```")
	return query
}

// A branchOrder is the only job of its queue.
type branchOrder struct {
	*harness.Rig
	id int64
}

// run lets code with the version run the job once.
func (o branchOrder) run(version int, h rebase.Handler) {
	o.Exec(`update rebase.jobs set run_at = now() where status = 'pending'`)
	w := o.Worker(&rebase.WorkerOptions{Backoff: harness.At(time.Hour)})
	w.Register("order", h, &rebase.TaskOptions{Version: version})
	_, err := w.RunOnce(o.T.Context())
	require.NoError(o.T, err)
}

func (o branchOrder) replace() {
	_, err := o.Q.Enqueue(o.T.Context(), "order", nil, &rebase.EnqueueOptions{IdempotencyKey: "k", Replace: true, Delay: time.Hour})
	require.NoError(o.T, err)
	o.Once("order", nil, harness.Succeed) // applies the replacement
}

// crash lets a worker with the version prefetch the job, and die.
func (o branchOrder) crash(version int) {
	_, err := harness.NewStepper(o.T, o.Pool, &rebase.TaskOptions{Version: version}, "order").Claim("order", 1, true, false)
	require.NoError(o.T, err)
	o.Expire()
	o.Reap()
}

func (o branchOrder) retry() {
	require.NoError(o.T, o.Q.Retry(o.T.Context(), o.id))
}

func TestTheQueryCountsTheJobsThatNeedTheOldBranch(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	sleeps := func(ctx context.Context, job *rebase.Job) error { return job.Sleep(ctx, "rest", time.Hour) }
	fails := func(context.Context, *rebase.Job) error { return harness.ErrBoom }
	dies := func(context.Context, *rebase.Job) error { return rebase.Permanent(harness.ErrBoom) }
	const claimed = `update rebase.jobs set status = 'running', fence = 9, runs = runs + 1, locked_until = now() + interval '1 hour', started_at = `
	const workerWith2 = `insert into rebase.workers (id, host, tasks, concurrency, lease, limits)
		values ('w', 'h', '{order}', 1, '5 min', '{"order": {"version": 2}}')`
	cases := map[string]struct {
		needs   bool
		history func(branchOrder)
	}{
		"new":                          {false, func(branchOrder) {}},
		"prefetched":                   {false, func(o branchOrder) { o.Exec(workerWith2); o.Exec(claimed + "null, locked_by = 'w'") }},
		"crashed with 2":               {false, func(o branchOrder) { o.crash(2) }},
		"given back":                   {false, func(o branchOrder) { o.Exec(`update rebase.jobs set runs = 1`) }},
		"sleeps with 2":                {false, func(o branchOrder) { o.run(2, sleeps) }},
		"dead with 2":                  {false, func(o branchOrder) { o.run(2, dies) }},
		"succeeded with 1":             {false, func(o branchOrder) { o.run(1, harness.Succeed) }},
		"replaced after 1":             {false, func(o branchOrder) { o.run(1, fails); o.replace() }},
		"retried after a success":      {false, func(o branchOrder) { o.run(1, fails); o.run(1, harness.Succeed); o.retry() }},
		"sleeps with 1":                {true, func(o branchOrder) { o.run(1, sleeps) }},
		"runs with 1":                  {true, func(o branchOrder) { o.run(1, sleeps); o.Exec(claimed + "null") }},
		"dead with 1":                  {true, func(o branchOrder) { o.run(1, dies) }},
		"reaped with 1":                {true, func(o branchOrder) { o.run(1, sleeps); o.Exec(`update rebase.jobs set crashes = 1`) }},
		"sleeps without a Version":     {true, func(o branchOrder) { o.run(0, sleeps) }},
		"failed without a Version":     {true, func(o branchOrder) { o.run(0, fails) }},
		"crashed without a Version":    {true, func(o branchOrder) { o.crash(0) }},
		"prefetched without a Version": {true, func(o branchOrder) { o.Exec(claimed + "null") }},
		"runs without a Version":       {true, func(o branchOrder) { o.Exec(claimed + "now()") }},
		"dead without a Version":       {true, func(o branchOrder) { o.run(0, dies) }},
		"continued by 2":               {true, func(o branchOrder) { o.run(0, fails); o.run(2, sleeps) }},
		"replaced, and begun":          {true, func(o branchOrder) { o.run(1, fails); o.replace(); o.run(0, fails) }},
	}
	query := oldBranchQuery(t)
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			o := branchOrder{r, r.Enqueue("order", &rebase.EnqueueOptions{IdempotencyKey: "k"})}
			c.history(o)
			reader := r.As(harness.Role(t, r.Pool, "reader"))
			require.Equal(t, c.needs, harness.Ask[int](reader, query) == 1)

			if r.Count(`status = 'pending'`) == 1 {
				version := -1
				o.run(2, func(_ context.Context, job *rebase.Job) error { version = job.Version; return nil })
				require.NotEqual(t, -1, version, "the handler has run")
				require.Equal(t, c.needs, version < 2, "a worker agrees with the query")
			}
		})
	}
}

func TestTheQueryForTheOldBranchReadsNoSucceededJobs(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.jobs (task, status, finished_at) select 'order', 'succeeded', now() from generate_series(1, 20000)`)
	r.Exec(`insert into rebase.jobs (task) select 'order' from generate_series(1, 100)`)
	r.Exec(`insert into rebase.steps (job, kind, name, value) select id, 'code', '', '1' from rebase.jobs`)
	r.Exec(`analyze rebase.jobs, rebase.steps`)
	plan := harness.Ask[string](r, "explain (format json) "+oldBranchQuery(t))
	require.NotContains(t, plan, "Seq Scan")
	for _, index := range []string{"jobs_unfinished", "jobs_reaped", "jobs_dead"} {
		require.Contains(t, plan, index)
	}
}
