package health_test

// Expiry hides no outage. Time passes by SQL, minute by minute, and the real sweep ends the expired jobs.

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

const expiresIn = 2 * time.Minute

// A minute is what happens to the task "code" in one minute, after its new jobs have arrived.
type minute func(s *scene)

func (s *scene) sweep() {
	s.Exec(`select rebase.check_expiry(array_agg(at), array_agg(job), 0) from rebase.expiry_reminders where at <= now()`)
}

// pagesAfter enqueues n jobs in each minute. It returns the minute in which the verdict first pages, and that finding.
// It returns 0 if nothing pages within the limit.
func (s *scene) pagesAfter(limit, n int, o rebase.EnqueueOptions, each minute) (int, health.Finding) {
	for i := 1; i <= limit; i++ {
		s.EnqueueMany("code", n, &o)
		each(s)
		s.Later("1 min")
		s.Exec(`update rebase.workers set seen_at = now() where id = 'w'`)
		if harness.Ask[bool](s.Rig, `select exists (select from rebase.workers)`) {
			s.sweep()
		}
		if report := s.verdict(); report.Level == health.Act {
			return i, report.Findings[0]
		}
	}
	return 0, health.Finding{}
}

func nothing(*scene) {}

func fails(s *scene) { s.once("code", returns(errors.New("status 503")), nil) }

func TestJobsThatExpirePageAsSoonAsOthers(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, c := range map[string]struct {
		served   string // the task of the only live worker; "" if there is none
		key      string
		jobs     int // in each minute
		each     minute
		sentence string
	}{
		"no worker serves the task":   {"other", "", 3, nothing, "No live worker~at least 12 jobs expired while waiting in the last 5 min"},
		"no worker, and a single key": {"", "k", 1, nothing, "No worker is alive~jobs expired while waiting"},
		"no slot becomes free":        {"code", "", 3, nothing, "code is behind~at least 42 jobs expired while waiting in the last 15 min"},
		"each attempt fails":          {"code", "", 1, fails, "status 503~jobs failed and then expired"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pages := func(d time.Duration) (int, health.Finding) {
				s := newScene(t)
				if c.served != "" {
					s.IdleWorker(c.served)
				}
				return s.pagesAfter(20, c.jobs, rebase.EnqueueOptions{ExpiresIn: d, MaxAttempts: 25, IdempotencyKey: c.key}, c.each)
			}
			without, _ := pages(0)
			with, finding := pages(expiresIn)
			t.Logf("minute %d without an expiry, and %d with one: %s", without, with, finding.Sentence)
			require.NotZero(t, without)
			require.InDelta(t, without, with, 1)
			require.Regexp(t, pattern(c.sentence), finding.Sentence)
		})
	}
}

func TestATaskWithoutAWorkerPagesBetweenItsJobsUntilTheyStopExpiring(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.IdleWorker("other")
	s.Enqueue("code", &rebase.EnqueueOptions{ExpiresIn: 10 * time.Second})
	s.Later("6 min")
	s.sweep()
	report := s.verdict()
	require.Equal(t, health.Act, report.Level)
	require.Len(t, report.Findings, 1)
	require.Contains(t, report.Findings[0].Sentence, "no job waits now, and at least 1 job expired while waiting in the last 6 min")

	s.Exec(`update rebase.workers set tasks = '{code}'`)
	require.Empty(t, s.verdict().Findings)
	s.Exec(`update rebase.workers set tasks = '{other}'`)
	s.Later("10 min")
	require.Empty(t, s.verdict().Findings)
}

func TestExpiriesWithoutAnOutageDoNotPage(t *testing.T) {
	t.Parallel()
	expiring := rebase.EnqueueOptions{ExpiresIn: expiresIn}
	quiet := func(s *scene, minutes int, o rebase.EnqueueOptions, each minute) {
		at, finding := s.pagesAfter(minutes, 3, o, each)
		require.Zero(s.t, at, finding.Sentence)
		require.Positive(s.t, s.Count(`last_error = 'expired'`))
	}
	for name, situation := range map[string]func(*scene){
		"an overloaded task whose living jobs run": func(s *scene) {
			quiet(s, 20, expiring, func(s *scene) {
				s.Exec(`update rebase.jobs set task = 'waits' where task = 'code' and status = 'pending' and id % 3 > 0`)
				s.once("code", harness.Succeed, nil)
				s.Exec(`update rebase.jobs set task = 'code' where task = 'waits'`)
			})
		},
		"a pause": func(s *scene) {
			s.must(s.Q.PauseTask(s.ctx, "code"))
			quiet(s, 20, expiring, nothing)
			s.must(s.Q.ResumeTask(s.ctx, "code"))
			quiet(s, 3, expiring, nothing)
		},
		"a paused lane": func(s *scene) {
			o := expiring
			o.Lane = "a"
			s.must(s.Q.PauseLane(s.ctx, "code", "a"))
			quiet(s, 20, o, nothing)
			s.must(s.Q.ResumeLane(s.ctx, "code", "a"))
			quiet(s, 3, o, nothing)
		},
		"last night's expiry": func(s *scene) {
			quiet(s, 3, expiring, nothing)
			s.Later("2 min")
			s.sweep()
			s.Later("8 hours")
			quiet(s, 4, expiring, nothing)
		},
		"an import of old reminders": func(s *scene) {
			quiet(s, 20, rebase.EnqueueOptions{ExpiresIn: expiresIn, RunAt: time.Now().Add(-3 * time.Hour)}, func(s *scene) {
				s.Exec(`update rebase.jobs set run_at = created_at where status = 'pending'`) // the rig has backdated them
			})
			quiet(s, 1, expiring, nothing)
		},
	} {
		t.Run(name, func(t *testing.T) {
			pgtest.InCheckExcept(t, "last night's expiry")
			t.Parallel()
			s := newScene(t)
			s.IdleWorker("code")
			situation(s)
		})
	}
}
