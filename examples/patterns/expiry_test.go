package patterns_test

// The recipe of example_expiry_test.go.

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// The slot of such a job must not be the latest one of its schedule, which can be a year old.
func TestTheDocumentedExpiryKeepsAJobThatIsFiredByHand(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	require.NoError(t, r.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "s", Cron: harness.DistantCron(), Task: "send-code"}))
	require.NoError(t, r.Q.FireSchedule(t.Context(), "s"))
	r.Once("send-code", nil, func(_ context.Context, job *rebase.Job) error { return checkAge(job) })
	require.Equal(t, 1, r.Count(`status = 'succeeded'`))
}

// On a host whose clock is wrong, all of the database's times seem shifted.
func TestTheDocumentedExpiryCancelsOnlyOldJobsWhateverTheHostsClock(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	for _, shift := range []time.Duration{-24 * time.Hour, 0, 24 * time.Hour} {
		old, late, fresh := r.Enqueue("send-code", nil), r.Enqueue("send-code", nil), r.Enqueue("send-code", nil)
		r.Exec(`update rebase.jobs set created_at = now() - interval '1 hour', updated_at = now() - interval '1 hour' where id = $1`, old)
		r.Exec(`update rebase.jobs set slot = now() - interval '9 hours', slot_zone = 'UTC' where id = $1`, late)
		r.Once("send-code", nil, func(_ context.Context, job *rebase.Job) error {
			seen := rebase.Job{CreatedAt: job.CreatedAt.Add(shift), UpdatedAt: job.UpdatedAt.Add(shift)}
			if !job.Slot.IsZero() {
				seen.Slot = job.Slot.Add(shift)
			}
			return checkAge(&seen)
		})
		require.Equal(t, rebase.StatusCancelled, r.Status(old), shift)
		require.Equal(t, rebase.StatusCancelled, r.Status(late), shift)
		require.Equal(t, rebase.StatusSucceeded, r.Status(fresh), shift)
	}
}
