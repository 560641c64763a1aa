package health_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/health"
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
	t.Parallel()
	for _, lasted := range []time.Duration{30 * time.Minute, time.Hour} {
		t.Run(fmt.Sprint(lasted), func(t *testing.T) {
			s, c := newScene(t), &script{now: tuesday(14, 0)}
			partnerOutage(c, lasted)
			s.play(c, c.now)
			during := s.verdict()
			require.Equal(t, health.Act, during.Level)
			require.Equal(t, health.PauseTask, during.Findings[0].Action)

			s.play(c, c.now+time.Minute)
			require.Contains(t, s.verdict().Findings[0].Next, "If new runs still fail on all workers, pause", "a recovery is not yet known")

			s.play(c, c.now+20*time.Minute)
			after := s.verdict()
			require.Equal(t, health.Watch, after.Level, after.Heading)
			require.Equal(t, "Watch: jobs of sync-crm wait for a retry", after.Heading)
			f := after.Findings[0]
			require.Empty(t, f.Action)
			require.NotContains(t, f.Next, "pause")
			require.Regexp(t, `No run has returned an error for (19|20) min, and \d+ jobs succeeded in that time\.`, f.Sentence)

			// The workers' figures lack crashes.
			s.Exec(`update rebase.jobs set updated_at = now() where status = 'pending'`)
			require.Equal(t, health.Act, s.verdict().Level, "the waiting jobs have just failed again")
		})
	}
}
