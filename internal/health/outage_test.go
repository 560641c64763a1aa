package health_test

// The way of an operator through an outage: pause, resume, redrive.

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/store/symptom"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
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
	pgtest.InCheck(t)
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
	pgtest.InCheck(t)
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
	pgtest.InCheck(t)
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
	pgtest.InCheck(t)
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
	f := s.finds(health.KindRetries, health.KindDeadLetters).Findings[0]
	require.Equal(t, "acme", f.Lane)
}

func TestTheAdviceForDeadLettersFollowsTheStateOfTheOutage(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const long = 20 * time.Minute
	s := newScene(t)
	for name, c := range map[string]struct {
		quiet  time.Duration // since the last dead letter
		task   task
		few    bool
		lane   string
		action health.Action
		text   string
	}{
		"jobs wait for a retry":     {quiet: time.Minute, task: task{Symptoms: symptoms{FailingFor: long, Failing: 1}}, action: health.PauseTask, text: "In the last 20 min, at least nine"},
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
			text: "When the cause is fixed, resume the task. When runs succeed again"},
		"the lane is paused": {lane: "acme", task: task{TaskStats: counts{PausedLanes: []string{"acme"}}, Symptoms: symptoms{FailingFor: long}}, action: health.ResumeLane,
			text: "When the cause is fixed, resume the lane."},
		"another lane is paused": {lane: "acme", task: task{TaskStats: counts{PausedLanes: []string{"other"}}, Symptoms: symptoms{FailingFor: long}}, action: health.PauseLane,
			text: "and then resume them. When runs succeed again"},

		"the task has recovered": {task: task{TaskStats: counts{Ready: 1}, Symptoms: symptoms{FailingFor: long, RecoveredFor: time.Second}}, action: health.Redrive},
		"few jobs fail for good": {few: true, task: task{Symptoms: symptoms{FailingFor: long, Failing: 700}}, action: health.Redrive},
		"many among successes":   {few: true, task: task{Symptoms: symptoms{FailingFor: long, Failing: 1, Failed: symptom.ManyJobs}}, action: health.PauseTask},
	} {
		c.task.Task = cmp.Or(c.task.Task, "embed")
		c.task.Failed = max(c.task.Failed, 1)
		s.Exec(`delete from rebase.jobs`)
		c.task.LastFailed = harness.Ask[time.Time](s.Rig, `insert into rebase.jobs (task, lane, status, dead, finished_at)
			values ($1, $2, 'failed', true, now() - $3::interval) returning finished_at`, c.task.Task, c.lane, c.quiet)
		if !c.few {
			c.task.Shortfall = symptom.Dead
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
		heading, findings := health.Verdict(served(task{Task: "embed", Failing: 3, FailingFor: d}))
		return heading + ". " + findings[0]
	}
	require.NotContains(t, verdictAfter(59*time.Second), "nine in ten")
	require.Contains(t, verdictAfter(time.Minute), "In the last 60 s, at least nine in ten runs have failed.")
	require.Contains(t, verdictAfter(299*time.Second), "jobs of embed fail and run again")
	require.Contains(t, verdictAfter(5*time.Minute), "jobs of embed have been failing for 5 min")
}

func TestAnOutageThatHasEndedDoesNotHideALiveOneWithTheSameError(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	unavailable := errors.New("status 503")
	s.loses("charge", "", unavailable)
	s.loses("charge", "", unavailable)
	s.Later("12 min")
	s.EnqueueMany("charge", 20, nil)
	s.once("charge", harness.Succeed, nil)
	s.loses("notify", "", unavailable)
	s.Enqueue("notify", nil)
	s.IdleWorker("charge", "notify")

	report := s.finds(health.KindDeadLetters, health.KindDeadLetters)
	require.Contains(t, report.Heading, "12 jobs of notify failed")
	live, ended := report.Findings[0], report.Findings[1]
	require.Equal(t, []any{"notify", health.Act, health.PauseTask}, []any{live.Task, live.Level, live.Action})
	require.Equal(t, []any{"charge", health.Act, health.Redrive}, []any{ended.Task, ended.Level, ended.Action})
	require.Contains(t, ended.Sentence, "Jobs succeed again, and no run has failed for at least 12 min.")
	require.NotContains(t, ended.Sentence, "notify")
}

func TestJobsWithManyAttemptsLeftNeedNoPauseAndTheirRetriesRunAfterTheOutage(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	s.EnqueueMany("sync", 30, &rebase.EnqueueOptions{MaxAttempts: 25})
	later := s.Enqueue("sync", &rebase.EnqueueOptions{Delay: day})
	s.once("sync", returns(harness.ErrBoom), nil)
	s.Later("12 min")
	s.IdleWorker("sync")
	f := s.finds(health.KindRetries).Findings[0]
	require.Equal(t, health.Act, f.Level)
	require.Empty(t, f.Action)
	require.NotContains(t, f.Next, "pause")
	require.Contains(t, f.Sentence, "30 jobs have failed and will run again. The first of these failures was 12 min ago.")
	require.Equal(t, "retry", f.WaitsFor)

	s.must(s.Q.PauseTask(s.ctx, "sync"))
	require.Contains(t, s.finds(health.KindTaskPaused).Findings[0].Sentence, "30 jobs wait for a retry")
	s.must(s.Q.ResumeTask(s.ctx, "sync"))

	s.EnqueueMany("sync", 200, nil)
	s.once("sync", harness.Succeed, nil)
	f = s.finds(health.KindRetries).Findings[0]
	require.Equal(t, health.RunRetries, f.Action)
	s.act(f)
	s.once("sync", harness.Succeed, nil)
	s.finds()
	require.Equal(t, []int64{later}, s.Listed(rebase.Filter{Status: rebase.StatusPending}))
}

func TestATaskHasRecoveredWhenItsSuccessesAreTooManyForTheEarlierFailures(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, c := range map[string]struct {
		before, after int // the successes around 30 failures
		action        health.Action
	}{
		"four successes after an outage":     {0, 4, ""},
		"five successes after an outage":     {0, 5, health.RunRetries},
		"a quarter fails, and a few succeed": {90, 10, ""},
		"a quarter fails, and many succeed":  {90, 20, health.RunRetries},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t)
			run := func(n int, h rebase.Handler) {
				for range n {
					s.Enqueue("sync", nil)
				}
				s.once("sync", h, nil)
			}
			run(c.before, harness.Succeed)
			run(30, returns(harness.ErrBoom))
			s.Later("2 min")
			run(c.after, harness.Succeed)
			s.IdleWorker("sync")
			require.Equal(t, c.action, s.finds(health.KindRetries).Findings[0].Action)
		})
	}
}

func TestACrashThatHasHealedDoesNotHeadTheVerdictInAnOutage(t *testing.T) {
	t.Parallel()
	stats := served(task{Task: "embed", Failing: 30, FailingFor: time.Minute})
	stats.LeaseExpirations = 3
	heading, _ := health.Verdict(stats)
	require.Equal(t, "Watch: jobs of embed fail and run again, and 1 more thing", heading)
}

func TestANightlyJobWithManyAttemptsPagesAfterAnHourOfFailures(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	s.must(s.Q.SetSchedule(s.ctx, rebase.Schedule{ID: "billing@eu", Task: "bill", Every: day, MaxAttempts: 20}))
	s.Exec(`update rebase.schedules set next_slot = next_slot - interval '24 hours', next_run_at = next_run_at - interval '24 hours'`)
	failsAnd := func(pause string) {
		s.once("bill", func(context.Context, *rebase.Job) error { return harness.ErrBoom }, nil)
		s.Later(pause)
	}
	failsAnd("25 min")
	s.Exec(`update rebase.jobs set run_at = now()`)
	failsAnd("25 min")
	s.IdleWorker("bill")
	require.NotEqual(t, health.Act, s.verdict().Level)

	s.Later("15 min")
	s.Exec(`update rebase.workers set seen_at = now()`)
	f := s.finds(health.KindScheduleFailed).Findings[0]
	requireFinding(t, health.Finding{Level: health.Act, Task: "bill", Schedule: "billing@eu", Job: 1, Action: health.RunRetries,
		Sentence: "its last run has been failing for 65 min with “boom”"}, f)
	s.act(f)
	s.once("bill", harness.Succeed, nil)
	s.finds()
}

func TestManyRetriesStayInTheVerdictAfterTheirOutageHoweverManyJobsSucceed(t *testing.T) {
	t.Parallel()
	for failing, want := range map[int]int{symptom.ManyJobs - 1: 0, symptom.ManyJobs: 1} {
		_, findings := health.Verdict(served(task{Task: "embed", Failing: failing, Succeeded: 9000, RecoveredFor: time.Minute}))
		require.Len(t, findings, want)
	}
}

// The verdict shows only five tasks with one symptom.
func TestLargerTroublesThatHaveEndedComeAfterALiveOne(t *testing.T) {
	t.Parallel()
	for name, ended := range map[string]symptoms{
		"retries":                {Failing: 30, RecoveredFor: time.Minute},
		"recovered dead letters": {Failed: 9, LastFailed: time.Now(), RecoveredFor: time.Minute},
		"old dead letters":       {Failed: 9, LastFailed: time.Now().Add(-10 * time.Minute)},
	} {
		var tasks []task
		for _, name := range []string{"a", "b", "c", "d", "e"} {
			tasks = append(tasks, task{Task: name, Symptoms: ended})
		}
		for _, live := range []symptoms{{Failing: 3}, {Behind: 10 * time.Minute}} {
			heading, _ := health.Verdict(served(append(tasks, task{Task: "live", Symptoms: live})...))
			require.Contains(t, heading, " live ", name)
		}
	}
}

func TestRetriesThatAreDueGetNoAdviceToRunThem(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	s.EnqueueMany("sync", 3, nil)
	s.once("sync", returns(harness.ErrBoom), nil)
	for scheduled, action := range map[int]health.Action{0: "", 3: health.RunRetries} {
		stats := served(task{Task: "sync", Scheduled: 1 + scheduled, Parked: 1, Failing: 3, RecoveredFor: time.Minute})
		require.Equal(t, action, s.findingOf(stats, health.KindRetries).Action)
	}
}

func TestAnOutageThatLastsHeadsTheVerdictBeforeTheDeadLettersOfOneThatHasEnded(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	s.loses("mail", "", harness.ErrBoom)
	s.EnqueueMany("invoice", 12, &rebase.EnqueueOptions{MaxAttempts: 25})
	s.once("invoice", returns(harness.ErrBoom), nil)
	s.Later("6 min")
	s.EnqueueMany("mail", 20, nil)
	s.once("mail", harness.Succeed, nil)
	s.IdleWorker("mail", "invoice")
	report := s.verdict()
	require.Regexp(t, `^Act now: jobs of invoice have been failing for \d min, and 1 more problem$`, report.Heading)
	require.Equal(t, health.Act, report.Level)
	require.Equal(t, []health.Kind{health.KindRetries, health.KindDeadLetters}, kinds(report))
}

func TestAnOutageThatAnOperatorHasPausedDoesNotHeadTheVerdict(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	s.loses("mail", "", harness.ErrBoom)
	s.Later("6 min")
	s.EnqueueMany("mail", 20, nil)
	s.once("mail", harness.Succeed, nil)
	s.EnqueueMany("invoice", 4, &rebase.EnqueueOptions{MaxAttempts: 1})
	s.once("invoice", returns(harness.ErrBoom), nil)
	s.IdleWorker("mail", "invoice")
	require.Equal(t, "invoice", s.verdict().Findings[0].Task)
	s.must(s.Q.PauseTask(s.ctx, "invoice"))
	require.Equal(t, "mail", s.verdict().Findings[0].Task)
}

func TestASecondOutageHasItsOwnErrorAndStart(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for attempts, kind := range map[int]health.Kind{1: health.KindDeadLetters, 25: health.KindRetries} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			s := newScene(t)
			run := func(n int, err error, later string) {
				s.EnqueueMany("mail", n, &rebase.EnqueueOptions{MaxAttempts: attempts})
				s.once("mail", returns(err), nil)
				s.Later(later)
			}
			run(30, errors.New("connection refused"), "5 min")
			run(20, nil, "4 min")
			run(12, errors.New("535 authentication failed"), "90 s")
			s.IdleWorker("mail")
			f := s.verdict().Findings[0]
			require.Equal(t, kind, f.Kind)
			require.Contains(t, f.Sentence, " with “535 authentication failed”")
			require.NotRegexp(t, `refused|1\d min`, f.Sentence)

			s.Exec(`delete from rebase.activity`)
			require.Contains(t, s.verdict().Findings[0].Sentence, ", lately with “535 authentication failed”", "the figures lag")
		})
	}
}
