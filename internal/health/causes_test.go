package health_test

// The sentences that keep a finding from suggesting the wrong cause or step.

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func (s *scene) failWith(n int, lane string, err error) {
	s.EnqueueMany("a", n, &rebase.EnqueueOptions{Lane: lane})
	s.Once("a", &rebase.WorkerOptions{Backoff: harness.At(time.Hour)}, func(context.Context, *rebase.Job) error { return err })
}

func TestALateJobThatHasFailedDuringTheCheckDoesNotExplainItsBacklog(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.failWith(1, "", harness.ErrBoom)
	s.Enqueue("a", nil)
	s.IdleWorker("a")
	f := s.findingOf(served(task{Task: "a", Ready: 1, Behind: 10 * time.Minute, LateJob: 1}), health.KindBehind)
	require.Contains(t, f.Sentence, "Job 2 of a has been due")
}

func TestAnOutageNamesThePauseBeforeJobsDieUnlessTheyUseNoAttempt(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for next, err := range map[string]error{
		"If the outage may outlast their attempts, pause the task now.": harness.ErrBoom,
		"A refused call uses no attempt.":                               rebase.RateLimited(30*time.Second, errors.New("503")),
	} {
		s := newScene(t)
		harness.AvoidClockBoundary()
		for _, lane := range []string{"x", "y", "z"} {
			s.failWith(1, lane, err)
		}
		s.IdleWorker("a")
		require.Contains(t, s.findingOf(s.Stats(), health.KindRetries).Next, next)
	}
}

func TestAFindingAboutErrorsDoesNotTakeItsStartFromAHold(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.failWith(1, "held", rebase.RateLimited(time.Hour, errors.New("429")))
	s.Later("18 min")
	s.failWith(3, "other", errors.New("partner 503"))
	s.Later("3 min")
	s.IdleWorker("a")
	require.Regexp(t, `3 jobs have failed and will run again\. The first of these failures was [3-6] min ago\. Runs failed with “partner 503”`,
		s.findingOf(s.Stats(), health.KindRetries).Sentence)
}

func TestAPausedLaneAndAPausedScheduleHaveTheirAge(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.Exec(`insert into rebase.limits (task, lane, paused, updated_at) values ('a', 'acme', true, now() - interval '190 min');
		insert into rebase.schedules (id, task, cron, zone, paused, updated_at) values ('s', 'a', '@daily', 'UTC', true, now() - interval '190 min')`)
	for _, kind := range []health.Kind{health.KindLanePaused, health.KindSchedulePaused} {
		require.Contains(t, s.findingOf(s.Stats(), kind).Sentence, "has been paused for at least 3 h")
	}
}
