package expiry_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestAnEditPostponesTheExpiryByAsMuchAsTheJob(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	operator := r.As(harness.Role(t, r.Pool, "operator"))
	meeting := time.Now().Add(time.Hour).Truncate(time.Second)
	last := time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)
	for _, sequence := range []string{"", "s"} {
		id := r.Enqueue("t", &options{RunAt: meeting, ExpiresIn: 10 * time.Minute, Sequence: sequence})
		move := func(to time.Time) time.Time {
			require.NoError(t, operator.Q.Edit(t.Context(), id, rebase.Edit{RunAt: to}))
			return *r.Job(id).ExpiresAt
		}
		later := meeting.Add(200 * 24 * time.Hour)
		require.WithinDuration(t, later.Add(10*time.Minute), move(later), 0)
		require.WithinDuration(t, later.Add(10*time.Minute), move(meeting), 0, "no edit makes an expiry earlier")
		require.WithinDuration(t, last, move(last.Add(-48*time.Hour)), 0)
	}
}

// The row lacks the old RunAt, so the job's ExpiresIn is unknown.
func TestAnEditThatCannotSaveAnExpiredJobIsRefused(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Offer("t", &options{RunAt: time.Now().Add(-time.Hour), ExpiresIn: 10 * time.Minute}).ID
	before := r.Job(id)
	var refusal *rebase.PayloadError
	require.ErrorAs(t, r.Q.Edit(t.Context(), id, rebase.Edit{Payload: 1, RunAt: time.Now().Add(20 * time.Minute)}), &refusal)
	require.Equal(t, "run_at", refusal.Field)
	require.Equal(t, before, r.Job(id))
}
