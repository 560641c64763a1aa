package behaviour_test

// Explain for jobs to which several facts apply.

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestExplainDecidesFromAllFacts(t *testing.T) {
	t.Parallel()
	const limit = `insert into rebase.limits (task, lane, slots, paused, held_until, reason) values `
	const wideLane = limit + `('t', 'x', 10, false, null, 'wide');`
	const isolated = `update rebase.jobs set crashes = 2 where id = 2;`
	const laneRate = `update rebase.workers set limits = '{"t": {"lane_rate": 5, "lane_burst": 5}}';`
	r := harness.NewRig(t)
	for name, c := range map[string]struct {
		sql    string
		reason rebase.Reason
		ending string
	}{
		"declared limit":       {`select`, rebase.ReasonLaneBusy, "limit of 1"},
		"raised limit":         {wideLane, rebase.ReasonWaiting, "its lane has a limit of 10 jobs"},
		"raised limit, full":   {wideLane + `update rebase.workers set concurrency = 1`, rebase.ReasonSlotsBusy, "1 of 1; its lane has a limit of 10 jobs"},
		"limit of the task":    {wideLane + limit + `('t', '', 1, false, null, 'narrow')`, rebase.ReasonSlotsBusy, "all workers: narrow"},
		"isolated, paused":     {isolated + `update rebase.workers set limits = '{}';` + limit + `('t', 'x', null, true, null, null)`, rebase.ReasonPaused, "is paused"},
		"paused, unserved":     {`delete from rebase.workers;` + limit + `('t', 'x', null, true, null, null)`, rebase.ReasonPaused, "is paused"},
		"returned RateLimited": {`update rebase.jobs set history = '[{"outcome": "snoozed"}]';` + limit + `('t', 'x', 10, false, '2999-01-01Z', 'wide')`, rebase.ReasonRateLimited, "2999-01-01 00:00:00Z"},
		"replaced":             {wideLane + `select rebase.replace('t', 'k')`, "replaced", "a newer enqueue with its key"},
		"declared rate":        {`update rebase.workers set limits = '{"t": {"rate": 5, "burst": 5}}'`, rebase.ReasonWaiting, "a rate applies"},
		"declared lane rate":   {laneRate, rebase.ReasonWaiting, "a rate applies"},
		"lane rate, no lane":   {laneRate + `update rebase.jobs set lane = ''`, rebase.ReasonWaiting, "no limit applies"},
		"lane limit, no lane":  {`update rebase.jobs set lane = ''`, rebase.ReasonWaiting, "no limit applies"},
		"rate of the lane": {`update rebase.workers set limits = '{}';
			insert into rebase.limits (task, lane, jobs, per, burst) values ('t', 'x', 5, '1 s', 5)`, rebase.ReasonWaiting, "a rate applies"},
		"full group": {`update rebase.workers set concurrency = 5, tasks = '{t,u,big}', limits = '{"t": {"slots": 1, "group": "g"}, "u": {"slots": 1, "group": "g"}}';
			update rebase.jobs set task = 'u' where id = 1;
			insert into rebase.jobs (id, task, status, fence) values (3, 'big', 'running', 7), (4, 'big', 'running', 7);
			update rebase.claims set ids = '{1,3,4}'`, rebase.ReasonSlotsBusy, `task "u" has the largest share`},
		"short lease": {`update rebase.workers set lease = '3 s', seen_at = now() - interval '10 s';
			update rebase.jobs set status = 'running', fence = 7, locked_by = 'w'`, rebase.ReasonWorkerDied, "up to a minute before it takes the job back"},
	} {
		t.Run(name, func(t *testing.T) {
			r := harness.NewRigOn(t, r.Pool)
			r.Exec(`delete from rebase.replacements; delete from rebase.jobs; delete from rebase.claims; delete from rebase.workers; delete from rebase.limits;
				alter sequence rebase.jobs_id_seq restart;
				insert into rebase.workers (id, host, tasks, lease, concurrency, limits) values ('w', 'h', '{t}', '5 min', 3, '{"t": {"lane": 1}}');
				insert into rebase.jobs (task, lane, status, fence) values ('t', 'x', 'running', 7);
				insert into rebase.claims values (7, now() + interval '5 min', '5 min', 'w', '{1}')`)
			id := r.Enqueue("t", &rebase.EnqueueOptions{Lane: "x", IdempotencyKey: "k"})
			r.Exec(c.sql)
			x := r.Explain(id)
			require.Equal(t, c.reason, x.Reason, x.String())
			require.Regexp(t, c.ending+"$", x.String())
		})
	}
}

func TestExplainCountsTheChildrenThatAreLeft(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("report", harness.Above(slices.Repeat([]rebase.Item{{Task: "part"}}, 1001)...))
	require.Contains(t, r.Explain(id).String(), "at least 1000 children left")
	r.Exec(`update rebase.jobs set status = 'cancelled', finished_at = now() where task = 'part'`)
	require.Contains(t, r.Explain(id).String(), "its children have ended, and the next worker that starts")
}

func TestExplainReturnsAnErrorOfTheTableOfLimits(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("t", nil)
	r.Exec(`alter table rebase.limits rename column paused to stopped`)
	harness.RequireState(t, second(r.Q.Explain(t.Context(), id)), "42703")
}
