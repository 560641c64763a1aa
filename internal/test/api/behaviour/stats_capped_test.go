package behaviour_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestStatsCountsTheRunningJobsOfACappedTask(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.jobs (task, lane, status, fence, started_at) values ('t', 'b', 'running', 7, now()), ('t', 'b', 'running', 7, null);
		insert into rebase.claims values (7, now() + interval '5 min', '5 min', 'w', '{1,2}');
		insert into rebase.jobs (task, lane, run_at) select 't', 'a', now() + interval '1 hour' from generate_series(1, 5001)`)
	task := r.Stats().Tasks[0]
	require.True(t, task.Capped)
	require.Equal(t, []int{1, 1}, []int{task.Running, task.ClaimedAhead})
}

func TestStatsReturnsAllLimits(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.limits (task, lane, paused) select 'a', 'l' || i, true from generate_series(1, 1001) i`)
	require.NoError(t, r.Q.SetLimits(t.Context(), rebase.Limits{Task: "b", Rate: rebase.Rate{Jobs: 5}}))
	tasks := r.Stats().Tasks
	require.Equal(t, []int{1001, 5}, []int{len(tasks[0].Limits), tasks[1].Rate.Jobs})
}
