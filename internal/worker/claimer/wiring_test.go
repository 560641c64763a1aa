package claimer_test

// The planner decides from what the other parts of a worker report. These tests check those connections, without a database.

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/worker/claimer/planner"
)

// runWithoutDatabase prepares a run whose loops do not start.
func runWithoutDatabase(t *testing.T) *bridge.Run {
	w := rebase.NewWorker(rebase.New(nil, nil), nil)
	w.Register("a", harness.Succeed, nil)
	run := bridge.NewRun(context.Background(), w, false)
	t.Cleanup(run.Close)
	return run
}

// Guarantee 5. The connection for claims may work while that for results does not.
func TestNothingIsClaimedWhileNoLeaseCanBeRenewed(t *testing.T) {
	t.Parallel()
	run := runWithoutDatabase(t)
	claims := func() bool {
		run.Dispatcher.Wake()
		_, ok := run.Claimer.Next().(*planner.Claim)
		return ok
	}
	require.True(t, claims())
	run.Connectivity.Results.Report(time.Now(), pg.Lost(io.EOF))
	require.True(t, claims(), "a broken connection is replaced immediately")
	run.Connectivity.Results.Report(time.Now(), pg.Lost(io.EOF))
	require.False(t, claims())
	run.Connectivity.Claims.Report(time.Now(), nil)
	require.False(t, claims())
	run.Connectivity.Results.Report(time.Now(), nil)
	require.False(t, run.Dispatcher.Alarm.Waits(), "the end of the outage ends the claimer's wait")
	require.True(t, claims())
}

// A claim has 10 s. In the same size, one that has used them up would fail indefinitely.
func TestOnlyAClaimThatTookTooLongHalvesTheNext(t *testing.T) {
	t.Parallel()
	for took, want := range map[time.Duration]int{time.Second: 5, 10 * time.Second: 2} {
		synctest.Test(t, func(t *testing.T) {
			run := runWithoutDatabase(t)
			claim := func() *planner.Claim {
				run.Dispatcher.Wake()
				step := run.Claimer.Next()
				require.IsType(t, new(planner.Claim), step)
				return step.(*planner.Claim)
			}
			began, first := time.Now(), claim()
			time.Sleep(took)
			run.Claimer.Fail(first, began, pg.Lost(io.EOF))
			require.Equal(t, want, claim().Room(), took)
		})
	}
}

// A worker that is about to fall asleep on a connection that hangs does its work first.
func TestAHangingConnectionDelaysNoWork(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		run := runWithoutDatabase(t)
		run.Listener.Reconnect()
		run.Claimer.Next() // the claim that a new connection makes due
		began := time.Now()
		done := make(chan struct{})
		go func() {
			run.Claimer.Lock()
			close(done)
		}()
		synctest.Wait()
		require.True(t, run.Listener.Ordered())
		run.Dispatcher.Wake()
		<-done
		require.Zero(t, time.Since(began))
		require.False(t, run.Listener.Ordered(), "locks that come later must be given up")
	})
}
