package dispatch_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/lease"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// A trickle is a worker that claims one job at a time. It renews its leases every 10 s.
type trickle struct {
	*dispatch.Dispatcher
	started *dispatch.Attempt
	token   int64
}

func newTrickle() *trickle {
	w := new(trickle)
	w.Dispatcher = dispatch.New(dispatch.Config{
		Concurrency: 1, Lease: lease.Lease(30 * time.Second), Handlers: context.Background(), Base: context.Background(),
		Start: func(a *dispatch.Attempt) { w.started = a },
	}, []*dispatch.Task{{Name: "a", Limit: 1, LaneLimit: 1}})
	return w
}

// round claims and runs a job, and returns the round with its result.
func (w *trickle) round(job dispatch.Attempt) *dispatch.Round {
	w.token++
	job.Task = "a"
	job.Plain = true
	w.Receive(time.Now(), &dispatch.Claim{Token: w.token, Attempts: []dispatch.Attempt{job}})
	w.Finish(w.started, success, time.Now())
	return w.TakeRound(time.Now(), 100, 10_000)
}

// run records the success of a job, and returns the number of claims that its round has deleted.
func (w *trickle) run(job dispatch.Attempt) int {
	r := w.round(job)
	r.Succeeded = 1
	w.Confirm(r)
	return len(r.Over)
}

func TestEndedClaimsAreDeletedTogether(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newTrickle()
		for range 32 {
			require.Zero(t, w.run(dispatch.Attempt{}))
		}
		require.Equal(t, 32, w.run(dispatch.Attempt{}))

		time.Sleep(5 * time.Second)
		require.Equal(t, 1, w.run(dispatch.Attempt{}), "an old claim does not wait until it needs a round of its own")

		require.Equal(t, 10*time.Second, time.Until(w.NextResult()), "the lease has not ended by then")
		require.Len(t, w.TakeRound(w.NextResult(), 100, 10_000).Over, 1)

		w.run(dispatch.Attempt{})
		w.Stop()
		require.Len(t, w.TakeRound(time.Now(), 100, 10_000).Over, 1, "a shutdown leaves no claim")
	})
}

func TestAClaimThatCanDelayOtherJobsIsDeletedWithTheNextResults(t *testing.T) {
	t.Parallel()
	for _, job := range []dispatch.Attempt{{Keyed: true}, {Lane: "limited"}} {
		synctest.Test(t, func(t *testing.T) {
			w := newTrickle()
			w.run(job)
			require.Equal(t, 1, w.run(dispatch.Attempt{}))
		})
	}
}

// The key of a surplus job was not read.
func TestTheClaimOfASurplusJobIsDeletedWithTheNextResults(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newTrickle()
		w.Receive(time.Now(), &dispatch.Claim{Token: 100, Attempts: []dispatch.Attempt{{Task: "a", Surplus: true}}})
		givenBack := w.TakeRound(time.Now(), 100, 10_000)
		givenBack.Ended[0] = history.StatusPending
		w.Confirm(givenBack)
		require.Equal(t, 1, w.run(dispatch.Attempt{}))
	})
}

func TestTheClaimsOfALostRoundAreDeletedWithItsRepetition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newTrickle()
		for range 32 {
			w.run(dispatch.Attempt{})
		}
		w.PutBack(w.round(dispatch.Attempt{}), true)
		require.Len(t, w.TakeRound(time.Now(), 100, 10_000).Over, 32)
	})
}
