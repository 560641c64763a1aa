package compat

// The previous release ignores an expiry. Its workers still run such jobs, and do not keep today's from cancelling them.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestJobsExpireBesideAWorkerOfThePreviousReleaseWithTheGrantsOfThatRelease(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	last, current := workers(t)
	s := siteOf(t, previous)
	producer := s.NewRole("producer")
	grantFrom(s.Rig, grantsOf(previous), producer, []string{"producer"})
	s.migrate()
	r := s.As(producer)
	asWorker := "PGOPTIONS=-c role=" + s.user
	enqueue := func(o rebase.EnqueueOptions) int64 { return harness.One(t)(r.Q.Enqueue(t.Context(), "a", 0, &o)) }

	start(t, last, s.Pool, "a", asWorker)
	s.Ends(enqueue(rebase.EnqueueOptions{ExpiresIn: time.Hour}), rebase.StatusSucceeded)
	require.NoError(t, s.Q.PauseLane(t.Context(), "a", "paused"))
	head := enqueue(rebase.EnqueueOptions{ExpiresIn: time.Millisecond, Lane: "paused", Sequence: "s"})
	next := enqueue(rebase.EnqueueOptions{Sequence: "s"})

	// The worker of the previous release applies this replacement.
	replaced := enqueue(rebase.EnqueueOptions{IdempotencyKey: "k", Lane: "paused"})
	r.Offer("a", &rebase.EnqueueOptions{IdempotencyKey: "k", Replace: true, ExpiresIn: time.Millisecond})
	s.Until(func() bool { return s.Job(replaced).ExpiresAt != nil }, "the job has the new expiry")
	require.Equal(t, 3, s.Count(`status = 'pending'`))

	start(t, current, s.Pool, "a", asWorker)
	for _, id := range []int64{head, replaced} {
		require.Equal(t, "expired", s.Ends(id, rebase.StatusCancelled).LastError)
	}
	s.Ends(next, rebase.StatusSucceeded)

	// Both serve a backlog in which jobs expire. Each job ends once, in one of the two ways.
	items := make([]rebase.Item, 200)
	for i := range items {
		items[i] = rebase.Item{Task: "a", Payload: 100, Options: &rebase.EnqueueOptions{ExpiresIn: 500 * time.Millisecond}}
	}
	_, err := r.Q.EnqueueMany(t.Context(), items)
	require.NoError(t, err)
	s.untilAll(`status = 'succeeded' and attempts = 1 or status = 'cancelled' and last_error = 'expired'`, "a")
	require.Greater(t, s.Count(`status = 'cancelled'`), 2)
}
