package prom_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/prom"
)

func TestABlockedSequenceAHoldAndRatesAreInAScrape(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for range 3 {
		r.enqueue("post", &rebase.EnqueueOptions{Sequence: "account-7", MaxAttempts: 1})
	}
	r.enqueue("sync", &rebase.EnqueueOptions{Lane: "acme"})
	require.NoError(t, r.q.SetLimits(t.Context(), rebase.Limits{Task: "sync", Lane: "acme", Slots: 2, Reason: "asked by them"}))
	w := r.worker(rebase.WorkerOptions{})
	w.Register("post", returns(errBoom), nil)
	w.Register("sync", returns(rebase.RateLimited(time.Hour, nil)), &rebase.TaskOptions{Rate: rebase.Rate{Jobs: 10}, LaneRate: rebase.Rate{Jobs: 30, Per: time.Minute}})
	r.run(w)
	r.becomes("rebase_task_blocked_sequences", "post", 1)
	r.becomes("rebase_task_holds", "sync", 1)
	for name, want := range map[string][2]float64{
		"rebase_jobs_parked": {2, 0}, "rebase_task_blocked_sequences": {1, 0}, "rebase_task_holds": {0, 1}, "rebase_task_stopped_lanes": {0, 1},
		"rebase_task_rate_per_second": {0, 10}, "rebase_task_lane_rate_per_second": {0, 0.5},
	} {
		require.Equal(t, want, [2]float64{r.value(name, "post"), r.value(name, "sync")}, name)
	}
	require.Zero(t, r.value("rebase_jobs_oldest_ready_age_seconds", "post"), "parked jobs are no backlog")
	require.Positive(t, r.value("rebase_task_late_seconds", "post"))
	require.EqualValues(t, 1, r.value("rebase_task_failure_ratio", "post"))
	require.EqualValues(t, 3, r.value("rebase_verdict", ""))
	r.compare(`
# HELP rebase_findings Findings of the verdict, at most 5 of a kind, and one that stands for the others. The task is empty if the finding is not about one.
# TYPE rebase_findings gauge
rebase_findings{kind="hold",level="watch",task="sync"} 1
rebase_findings{kind="sequence-blocked",level="act",task="post"} 1
`, "rebase_findings")
}

func TestScrapesShareAVerdictForLongerThanStats(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	reg := registered(prom.NewCollector(r.q, &prom.CollectorOptions{MaxAge: time.Millisecond, Timeout: soonEnough}))
	level, ok := find(t, reg, "rebase_verdict", "")
	require.True(t, ok)
	require.Zero(t, level)
	r.enqueue("lost", nil)
	for ready := 0.0; ready != 1; { // until MaxAge has passed
		ready, _ = find(t, reg, "rebase_jobs_ready", "lost")
		level, _ = find(t, reg, "rebase_verdict", "")
		require.Zero(t, level)
	}
	require.EqualValues(t, 1, r.value("rebase_verdict", ""))
}

func TestAVerdictThatFailsIsIncompleteAndKeepsTheOtherMetrics(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.exec(`alter table rebase.paused rename column paused_at to renamed`)
	require.EqualValues(t, 2, r.value("rebase_verdict", ""))
	require.EqualValues(t, 1, r.value("rebase_up", ""))
}

func TestADurationOfACollectorNeedsItsUnit(t *testing.T) {
	t.Parallel()
	const reason = " 5ns is less than a millisecond: the unit is missing, as in 5 * time.Second"
	for option, o := range map[string]*prom.CollectorOptions{"Timeout": {Timeout: 5}, "MaxAge": {MaxAge: 5}} {
		require.PanicsWithValue(t, "prom: NewCollector: "+option+reason, func() { prom.NewCollector(source(nil), o) })
	}
}
