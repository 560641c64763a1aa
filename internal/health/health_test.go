package health_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// These situations take minutes, or would disturb other tests on the server.
func TestTheOverviewNamesTroubleOutsideTheQueue(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 12, 2, 3, 12, 0, 0, time.UTC)
	for _, c := range []struct {
		stats         rebase.Stats
		heading, text string
	}{
		{rebase.Stats{Horizon: &rebase.Horizon{Kind: "session", Holder: "pgbouncer", PID: 28114, Since: now.Add(-time.Hour)}},
			"Watch: a session holds an old snapshot", "PostgreSQL process 28114 (pgbouncer) has held a snapshot for 60 min. PostgreSQL cannot remove the rows of jobs that have ended since. select pid, application_name, state, xact_start, query from pg_stat_activity where pid = 28114;"},
		{rebase.Stats{Horizon: &rebase.Horizon{Kind: "session", Holder: "report", PID: 7, Since: now.Add(-time.Minute)}}, "All is well: you do not have to act", ""},
		{rebase.Stats{Horizon: &rebase.Horizon{Kind: "replication slot", Holder: "it's", XIDs: 2_000_000}},
			"Watch: a replication slot holds an old snapshot", "from pg_replication_slots;"},
		{rebase.Stats{NotificationQueue: 0.8}, "Act now: the notification queue is filling up", "80 % full. When it is full, enqueues fail."},
		{rebase.Stats{LeaseExpirations: 3}, "Watch: workers have died", "3 jobs had to be taken back"},
		{rebase.Stats{AbandonedHandlers: 1}, "Watch: handlers do not stop", "1 handler"},
		{rebase.Stats{Workers: make([]rebase.WorkerStats, 1), SetAside: []rebase.SetAsideJob{{ID: 7, Task: "a", Error: "secret"}}, LeaseExpirations: 1}, "Act now: the database rejects jobs of a, and 1 more thing", "does not let job 7 of a start"},
	} {
		c.stats.At = now
		stats := &health.Stats{Stats: &c.stats}
		for _, j := range c.stats.SetAside {
			stats.Tasks = append(stats.Tasks, task{Task: j.Task, Blocked: true})
		}
		heading, problems := health.Verdict(stats)
		require.Equal(t, c.heading, heading)
		require.Contains(t, strings.Join(problems, "\n"), c.text)
		require.NotContains(t, strings.Join(problems, "\n"), "secret")
	}
}

// A worker holds no job for a moment between two claims. It is stalled only if the higher priority has also waited for long.
func TestAWorkerThatStartsOnlyHigherPrioritiesIsNotStalled(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.Exec(`insert into rebase.workers (id, host, tasks, lease, concurrency, limits)
		values ('w', 'h', '{mail}', '5 min', 5, '{"mail": {"lane_priorities": {"urgent": 1}}}')`)
	s.due("mail", "bulk", 2)
	s.Enqueue("mail", &rebase.EnqueueOptions{Lane: "urgent"})
	f := s.finds(health.KindBehind).Findings[0]
	require.Contains(t, f.Sentence, `waits for the jobs of lane "urgent"`)
	require.NotContains(t, f.Next, "Restart")

	s.due("mail", "urgent", 1)
	s.finds(health.KindStalled)
}

func TestARemovedScheduleIsReportedBeforeItsNextSlot(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	declaring := func(id string) *rebase.Worker {
		w := s.Worker(nil)
		w.Register("report", harness.Succeed, nil)
		w.Schedule(rebase.Schedule{ID: id, Task: "report", Cron: harness.DistantCron()})
		return w
	}
	_, err := declaring("old").RunOnce(s.ctx)
	s.must(err)
	s.run(declaring("new"))
	s.Until(func() bool { return harness.Ask[bool](s.Rig, `select count(*) = 2 from rebase.schedules`) }, "both are stored")
	f := s.finds(health.KindScheduleLate).Findings[0]
	requireFinding(t, health.Finding{Level: health.Watch, Schedule: "old", Action: health.DeleteSchedule, Sentence: "no worker declares it"}, f)
	for state, err := range s.Q.Schedules(s.ctx) {
		s.must(err)
		require.Equal(t, state.ID == "old", state.Orphaned)
	}
	s.IdleWorker("other") // a worker with other code may declare it
	s.finds()
}
