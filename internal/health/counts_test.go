package health_test

// How the verdict and the table of tasks use the numbers of Stats. These tests invent the numbers, so they can reach
// each limit exactly.

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/store/symptom"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

type (
	task     = health.TaskStats
	counts   = rebase.TaskStats
	symptoms = symptom.Symptoms
)

// Stats returns the statistics with the symptoms.
func (s *scene) Stats() *health.Stats {
	s.t.Helper()
	stats, err := health.Read(s.ctx, s.Q)
	s.must(err)
	return stats
}

// served returns statistics in which each of the tasks has a worker.
func served(tasks ...task) *health.Stats {
	now := time.Now()
	stats := &health.Stats{Stats: &rebase.Stats{At: now, Workers: []rebase.WorkerStats{{ID: "w", SeenAt: now}}}, Tasks: tasks}
	for i := range tasks {
		tasks[i].Workers = 1
	}
	return stats
}

func (s *scene) verdictOn(stats *health.Stats) *health.Report {
	s.t.Helper()
	report, err := health.Check(s.ctx, health.Operator(s.Q), stats)
	s.must(err)
	return report
}

// findingOf returns the first finding of a kind in the verdict on the statistics.
func (s *scene) findingOf(stats *health.Stats, kind health.Kind) health.Finding {
	s.t.Helper()
	report := s.verdictOn(stats)
	require.Contains(s.t, kinds(report), kind)
	return report.Findings[slices.Index(kinds(report), kind)]
}

func TestABacklogIsNamedOnlyIfItIsLargeAndItsTaskHasNoOtherTrouble(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	require.Empty(t, s.verdictOn(served(task{Task: "index", Ready: 4999})).Findings)
	require.Equal(t, []health.Kind{health.KindRetries}, kinds(s.verdictOn(served(task{Task: "index", Ready: 5000, Failing: 3}))))

	stats := served(task{Task: "embed", Failing: 3}, task{Task: "index", Ready: 5000, OldestReady: time.Minute, Ended: 120})
	f := s.findingOf(stats, health.KindBacklog)
	require.Equal(t, "index has a backlog: 5,000 jobs wait, the oldest for 60 s. 120 jobs ended in the last minute.", f.Sentence)
	require.Equal(t, "index", f.Task)
	require.Equal(t, rebase.StatusPending, f.Status)

	var late []task // more than the verdict shows
	for i := range 6 {
		late = append(late, task{Task: fmt.Sprint("t", i), Ready: 5000, Behind: 10 * time.Minute})
	}
	require.NotContains(t, kinds(s.verdictOn(served(late...))), health.KindBacklog)
}

func TestATaskThatHasOnlyExceededItsShareIsNotCappedButItsRetriesAreAMinimum(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	rows := newScene(t).verdictOn(served(
		task{Task: "a", Retrying: 7, Ready: 5000},
		task{Task: "b", Retrying: 7, Capped: true, Ready: 4996, Scheduled: 1, Running: 1, ClaimedAhead: 1},
		task{Task: "c", Retrying: 7, Capped: true, Ready: 4997, Scheduled: 1, Running: 1, ClaimedAhead: 1},
		task{Task: "d", Retrying: 7, Capped: true, Ready: 251, Estimated: true},
	)).Tasks
	var got []string
	for _, row := range rows {
		got = append(got, fmt.Sprint(row.Task, " ", row.Capped, " ", row.Retried))
	}
	require.Equal(t, []string{"a false 7", "b false 7+", "c true 7+", "d true 7+"}, got)
}

func TestTheRowOfATaskShowsEstimatesAsSuch(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	stats := served(task{Task: "post", Capped: true, Estimated: true, Scheduled: 41_234, Parked: 30_123, DeadLetters: 20_123})
	stats.DeadLetters = 90_000
	stats.DeadLettersEstimated = true
	row := newScene(t).verdictOn(stats).Tasks[0]
	require.Equal(t, "about 11,000", row.Later.String())
	require.Equal(t, "20,123+", row.Dead.String())
	require.Equal(t, "In post, about 30,000 jobs wait for other jobs", row.Summary())
}

func TestFindingsShowEstimatesAsSuch(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	s.IdleWorker("post")
	ids := s.EnqueueMany("post", 2, ledger())
	s.MoveSequences()
	s.Exec(`update rebase.jobs set runs = 9, run_at = now() + interval '1 hour' where id = $1`, ids[0])
	due := s.Enqueue("post", nil)
	flood := func(change func(*task)) *health.Stats {
		stats := served(task{Task: "post", Capped: true, Estimated: true, Ready: 10_123, Scheduled: 40_123, Parked: 20_123})
		change(&stats.Tasks[0])
		return stats
	}
	const late = 10 * time.Minute
	for _, c := range []struct {
		kind   health.Kind
		change func(*task)
		want   string
	}{
		{health.KindBacklog, func(*task) {}, "about 10,000 jobs wait"},
		{health.KindBehind, func(t *task) { t.Behind, t.LateJob = late, due }, "about 10,000 jobs wait"},
		{health.KindBehind, func(t *task) { t.Behind, t.LateJob = late, ids[1] }, "about 20,000 jobs wait"},
	} {
		require.Contains(t, s.findingOf(flood(c.change), c.kind).Sentence, c.want)
	}

	unserved := flood(func(t *task) { t.Workers, t.Late, t.Behind = 0, late, late })
	require.Equal(t, "No live worker serves task “post”: about 30,000 jobs wait, the oldest for 10 min.", s.findingOf(unserved, health.KindUnserved).Sentence)
}
