package dispatch_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/lease"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// Guarantee 24: the time in the buffer counts.
func TestAPrefetchedJobThatExpiresBeforeASlotIsFreeDoesNotStart(t *testing.T) {
	t.Parallel()
	var first *dispatch.Attempt
	d := dispatch.New(dispatch.Config{
		Concurrency: 1, Lease: lease.Lease(time.Hour), Handlers: context.Background(), Base: t.Context(),
		Start: func(a *dispatch.Attempt) { first = a },
	}, []*dispatch.Task{{Name: "t", Limit: 1}})
	claim := &dispatch.Claim{Token: 1}
	for i, lifetime := range []time.Duration{time.Nanosecond, time.Minute, time.Hour} {
		claim.Attempts = append(claim.Attempts, dispatch.Attempt{ID: int64(i + 1), Task: "t", Expires: true, Lifetime: lifetime})
	}
	d.Receive(time.Now(), claim)
	require.EqualValues(t, 1, first.ID, "the claim decides about a job that starts on arrival")

	next, _ := d.Finish(first, dispatch.Outcome{Kind: history.Succeeded}, time.Now().Add(2*time.Minute))
	require.EqualValues(t, 3, next.ID)
	require.Equal(t, dispatch.Outcome{Kind: history.Cancelled, Err: "expired"}, claim.Attempts[1].Outcome)
}
