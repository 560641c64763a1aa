package health_test

// The way of an operator through an outage: pause, resume, redrive.

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/webhook"
)

// loses lets twelve jobs fail for good.
func (s *scene) loses(task, lane string, err error) {
	s.EnqueueMany(task, 12, &rebase.EnqueueOptions{Lane: lane, MaxAttempts: 1})
	s.once(task, returns(err), nil)
}

// advises requires that the first finding about dead letters has the action.
func (s *scene) advises(action health.Action) health.Finding {
	s.t.Helper()
	report := s.verdict()
	require.Contains(s.t, kinds(report), health.KindDeadLetters)
	f := report.Findings[slices.Index(kinds(report), health.KindDeadLetters)]
	require.Equal(s.t, action, f.Action, f.Sentence)
	return f
}

func TestAnOutageLeadsToAPauseThenToAResumeAndThenToTheRedrive(t *testing.T) {
	t.Parallel()
	for lane, actions := range map[string][2]health.Action{"": {health.PauseTask, health.ResumeTask}, "acme": {health.PauseLane, health.ResumeLane}} {
		t.Run(string(actions[0]), func(t *testing.T) {
			t.Parallel()
			s := newScene(t)
			opts := &rebase.EnqueueOptions{Lane: lane}
			s.EnqueueMany("embed", 20, opts)
			s.once("embed", harness.Succeed, nil)
			s.Later("5 min")
			s.loses("embed", lane, harness.ErrBoom)
			s.EnqueueMany("embed", 4, opts)
			s.once("embed", returns(harness.ErrBoom), nil)

			f := s.advises(actions[0])
			require.Equal(t, health.Act, f.Level)
			require.Contains(t, f.Sentence, "hardly any run has succeeded")
			require.NotContains(t, f.Sentence, "Recently")
			s.act(f)

			s.Later("3 min")
			s.EnqueueMany("embed", 4, opts)
			s.act(s.advises(actions[1]))

			s.once("embed", harness.Succeed, nil)
			s.act(s.advises(health.Redrive))
			require.Zero(t, s.Count(`dead`))
		})
	}
}

// No job of such a task ever waits for a retry.
func TestJobsWithOneAttemptNeedAPauseOnlyWhileMoreOfThemFail(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.loses("embed", "", harness.ErrBoom)
	s.advises(health.Redrive)
	s.Later("3 min")
	s.loses("embed", "", harness.ErrBoom)
	s.advises(health.PauseTask)
	s.Later("6 min")
	s.advises(health.Redrive)
}

func TestThePauseOfOneLaneDoesNotHideAnotherTaskWithTheSameError(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	for _, task := range []string{"embed", "translate"} {
		s.loses(task, "acme", harness.ErrBoom)
		s.Enqueue(task, nil)
	}
	s.act(s.advises(health.PauseLane))
	second := s.verdict().Findings[1]
	require.Equal(t, "translate", second.Task)
	require.Equal(t, health.PauseLane, second.Action)
}

func TestOlderDeadLettersNeitherHideAnOutageNorChooseItsLane(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.loses("embed", "old", harness.ErrBoom)
	s.Later("2 hours")
	s.EnqueueMany("embed", 20, nil)
	s.once("embed", harness.Succeed, nil)
	s.Later("5 min")
	s.EnqueueMany("embed", 4, &rebase.EnqueueOptions{Lane: "acme"})
	s.once("embed", returns(harness.ErrBoom), nil)
	s.IdleWorker("embed")
	f := s.finds(health.KindDeadLetters, health.KindRetries).Findings[1]
	require.Equal(t, health.PauseLane, f.Action)
	require.Equal(t, "acme", f.Lane)
}

func TestTheAdviceForDeadLettersFollowsTheStateOfTheOutage(t *testing.T) {
	t.Parallel()
	const long = 20 * time.Minute
	// ended inserts jobs that have ended at a time.
	ended := func(task, status, n, at string) string {
		return `insert into rebase.jobs (task, status, finished_at) select '` + task + `', '` + status + `', ` + at + ` from generate_series(1, ` + n + `);`
	}
	s := newScene(t)
	for name, c := range map[string]struct {
		quiet     time.Duration // since the last dead letter
		task      task
		lane, sql string
		action    health.Action
		text      string
	}{
		"jobs wait for a retry":     {quiet: 10 * time.Minute, task: task{Symptoms: symptoms{FailingFor: long, Failing: 1}}, action: health.PauseTask, text: "For 20 min, hardly any"},
		"a job is ready":            {quiet: 299 * time.Second, task: task{TaskStats: counts{Ready: 1}, Symptoms: symptoms{FailingFor: 5 * time.Minute}}, action: health.PauseTask},
		"a job runs":                {task: task{TaskStats: counts{Running: 1}, Symptoms: symptoms{FailingFor: time.Minute}}, action: health.PauseTask},
		"no job fails any more":     {quiet: 5 * time.Minute, task: task{TaskStats: counts{Ready: 1}, Symptoms: symptoms{FailingFor: long}}, action: health.Redrive},
		"one burst":                 {quiet: time.Minute, task: task{Symptoms: symptoms{FailingFor: 3 * time.Minute}}, action: health.Redrive},
		"more than one burst":       {quiet: time.Minute, task: task{Symptoms: symptoms{FailingFor: 181 * time.Second}}, action: health.PauseTask},
		"they began the outage":     {quiet: time.Minute, task: task{TaskStats: counts{Ready: 1}, Symptoms: symptoms{FailingFor: time.Minute}}, action: health.PauseTask},
		"they precede the outage":   {quiet: time.Minute, task: task{TaskStats: counts{Ready: 1}, Symptoms: symptoms{FailingFor: 59 * time.Second}}, action: health.Redrive},
		"a pause without an outage": {task: task{TaskStats: counts{Paused: true}, Symptoms: symptoms{Succeeded: 7}}, action: health.Redrive, text: "Recently, 7 succeeded."},
		"webhooks":                  {task: task{TaskStats: counts{Task: webhook.Task, Ready: 1}, Symptoms: symptoms{FailingFor: long}}, action: health.Redrive},

		"the task is paused": {lane: "acme", task: task{TaskStats: counts{Paused: true, PausedLanes: []string{"acme"}}, Symptoms: symptoms{FailingFor: long}}, action: health.ResumeTask,
			text: "before the task was paused. When the cause is fixed, resume the task. When runs succeed again"},
		"the lane is paused": {lane: "acme", task: task{TaskStats: counts{PausedLanes: []string{"acme"}}, Symptoms: symptoms{FailingFor: long}}, action: health.ResumeLane,
			text: "before the lane was paused. When the cause is fixed, resume the lane."},
		"another lane is paused": {lane: "acme", task: task{TaskStats: counts{PausedLanes: []string{"other"}}, Symptoms: symptoms{FailingFor: long}}, action: health.PauseLane,
			text: "and then resume them. When runs succeed again"},

		"four successes":               {quiet: time.Second, task: task{Symptoms: symptoms{FailingFor: long}}, sql: ended("embed", "succeeded", "4", `now()`), action: health.PauseTask},
		"cancellations":                {quiet: time.Second, task: task{Symptoms: symptoms{FailingFor: long}}, sql: ended("embed", "cancelled", "5", `now()`), action: health.PauseTask},
		"successes before the failure": {task: task{Symptoms: symptoms{FailingFor: long}}, sql: ended("embed", "succeeded", "5", `(select max(finished_at) from rebase.jobs)`), action: health.PauseTask},
		"successes a while ago": {quiet: 2 * time.Minute, task: task{Symptoms: symptoms{FailingFor: long}},
			sql: ended("embed", "succeeded", "5", `now() - interval '61 s'`), action: health.PauseTask},
		"successes after many of another task": {task: task{Symptoms: symptoms{FailingFor: long}},
			sql: ended("other", "succeeded", "600", `now()`) + ended("embed", "succeeded", "5", `now() + interval '1 hour'`), action: health.Redrive},
	} {
		c.task.Task = cmp.Or(c.task.Task, "embed")
		c.task.Failed = 1
		s.Exec(`delete from rebase.jobs`)
		c.task.LastFailed = harness.Ask[time.Time](s.Rig, `insert into rebase.jobs (task, lane, status, dead, finished_at)
			values ($1, $2, 'failed', true, now() - $3::interval) returning finished_at`, c.task.Task, c.lane, c.quiet)
		if c.sql != "" {
			s.Exec(c.sql)
		}
		stats := served(c.task)
		stats.At = c.task.LastFailed.Add(c.quiet)
		f := s.findingOf(stats, health.KindDeadLetters)
		require.Equal(t, c.action, f.Action, name)
		require.Contains(t, f.Sentence+" "+f.Next, c.text, name)
	}
}

func TestRetriesAreAnOutageAfterAMinuteAndHeadTheVerdictWithItsLengthAfterFive(t *testing.T) {
	t.Parallel()
	verdictAfter := func(d time.Duration) string {
		heading, findings := health.Verdict(served(task{TaskStats: counts{Task: "embed"}, Symptoms: symptoms{Failing: 3, FailingFor: d}}))
		return heading + ". " + findings[0]
	}
	require.NotContains(t, verdictAfter(59*time.Second), "hardly any")
	require.Contains(t, verdictAfter(time.Minute), "For 60 s, hardly any run has succeeded.")
	require.Contains(t, verdictAfter(299*time.Second), "jobs of embed fail and run again")
	require.Contains(t, verdictAfter(5*time.Minute), "jobs of embed have been failing for 5 min")
}
