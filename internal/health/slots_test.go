package health_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
)

// An index was dropped 40 minutes ago. All jobs succeed, but each takes 30 times as long.
func TestSlowJobsThatFillAllSlotsLeadToTheirRunTimeBeforeMoreWorkers(t *testing.T) {
	t.Parallel()
	s, c := newScene(t), &script{now: tuesday(14, 0)}
	var free [2]time.Duration
	c.task("report", time.Minute, time.Minute, c.hire(1, len(free))).flow(c.now-time.Hour, c.end(), 10, func(n int, j *scriptJob) {
		start, takes := max(j.created, free[n%2]), time.Second
		if start > c.now-40*time.Minute {
			takes = 30 * time.Second
		}
		free[n%2] = start + takes
		j.runAt(j.created, start, takes, "succeeded", "")
	})
	s.play(c, c.now)
	f := s.verdict().Findings[0]
	require.Equal(t, health.Act, f.Level)
	require.Contains(t, f.Sentence, "the slots for its task are busy, 2 of 2.")
	require.NotContains(t, f.Next, "--slots", "a limit does not help the task that holds the slots")
	require.Regexp(t, `^If the running jobs take longer than usual, .* Otherwise start more workers`, f.Next)
	require.Contains(t, runbookOf(t, f), "#the-pool-is-stuck")
}

// addWorker adds a live worker with five slots and the limits.
func (s *scene) addWorker(id, task, limits string) {
	s.Exec(`insert into rebase.workers (id, host, tasks, concurrency, lease, limits) values ($1, 'h', array[$2], 5, '5 min', $3::text::jsonb)`,
		id, task, limits)
}

// addDeadWorker adds a worker whose last heartbeat was a day ago.
func (s *scene) addDeadWorker(id, task, limits string) {
	s.addWorker(id, task, limits)
	s.Exec(`update rebase.workers set seen_at = now() - interval '1 day' where id = $1`, id)
}

func TestOutputIsBlamedOnlyIfItSlowsALiveWorkerOfTheTask(t *testing.T) {
	t.Parallel()
	const slowed = `update rebase.workers set slowed_by = 'build' where id <> 'a'`
	s := newScene(t)
	s.due("mail", "", 4)
	s.addWorker("a", "mail", `{}`)
	s.addDeadWorker("b", "mail", `{}`)
	s.addWorker("c", "pdf", `{}`)
	s.Exec(slowed)
	require.NotContains(t, s.verdict().Findings[0].Sentence, "output")

	s.addWorker("d", "mail", `{}`)
	s.Exec(slowed)
	f := s.verdict().Findings[0]
	require.Contains(t, f.Sentence, `jobs of task "build" write more output`)
	require.Contains(t, f.Next, "write less")
	require.Contains(t, f.Next, "All slots are busy")
}

// The lane is below its limit only because the slots are busy, or between two claims.
func TestTheAdviceForALimitedLaneNamesItsLimitAndCanBePasted(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.Exec(`insert into rebase.workers (id, host, tasks, concurrency, lease, limits) values ('w', 'h', '{mail}', 2, '5 min', '{"mail": {"lane": 2}}')`)
	flood := s.due("mail", "big one", 5)
	other := s.Enqueue("mail", &rebase.EnqueueOptions{Lane: "small"})
	s.Claimed(flood[0])
	s.Claimed(other)
	f := s.verdict().Findings[0]
	require.Contains(t, f.Sentence, "its lane has a limit of 2 jobs")
	require.Contains(t, f.Next, "More workers help only while it stays below that limit.")
	s.Claimed(flood[1])
	require.Contains(t, s.verdict().Findings[0].Next, "“rebase limit mail --lane 'big one' --slots N”")
}
