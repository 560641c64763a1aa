package health_test

// The way of an operator through an outage: pause, resume, redrive.

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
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
