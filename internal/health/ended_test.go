package health_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// partnerOutage fails all runs for a time that ends now. The jobs have 12 attempts and the default backoff.
func partnerOutage(c *script, lasted time.Duration) {
	from, to := c.now-lasted, c.now
	t := c.task("sync-crm", time.Minute, 30*time.Second, c.hire(1, 10))
	t.attempts = 12
	t.flow(from-time.Hour, to+30*time.Minute, 6, func(_ int, j *scriptJob) {
		due := j.created
		for backoff := time.Second; from <= due && due < to; backoff = min(5*backoff, time.Hour) {
			due = j.run(due, time.Second, "failed", "crm: 503").end + backoff
		}
		j.succeeds(due, time.Second)
	})
}

func TestJobsThatOnlyWaitForTheirBackoffAfterAnOutageDoNotPage(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, lasted := range []time.Duration{30 * time.Minute, time.Hour} {
		t.Run(fmt.Sprint(lasted), func(t *testing.T) {
			s, c := newScene(t), &script{now: tuesday(14, 0)}
			partnerOutage(c, lasted)
			s.play(c, c.now)
			during := s.verdict()
			require.Equal(t, health.Act, during.Level)
			require.Empty(t, during.Findings[0].Action, "the jobs have many attempts left")

			s.play(c, c.now+3*time.Minute)
			require.Equal(t, health.RunRetries, s.verdict().Findings[0].Action)

			s.play(c, c.now+20*time.Minute)
			after := s.verdict()
			require.Equal(t, health.Watch, after.Level, after.Heading)
			require.Equal(t, "Watch: jobs of sync-crm wait for a retry", after.Heading)
			f := after.Findings[0]
			require.Equal(t, health.RunRetries, f.Action)
			require.NotContains(t, f.Next, "pause")
			require.Regexp(t, `Jobs succeed again, and no run has failed for at least (19|20) min\.`, f.Sentence)

			// The workers' figures lack crashes.
			s.Exec(`update rebase.jobs set updated_at = now() where status = 'pending'`)
			require.Equal(t, health.Act, s.verdict().Level, "the waiting jobs have just failed again")
		})
	}
}
