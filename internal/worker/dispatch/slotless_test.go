package dispatch_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Guarantee 7 of webhooks. The handler imitates a delivery, which would need seconds to decode these payloads.
func TestLargeJobsKeepTheirSlotsBeyondALimitOfMemory(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	const slots, size = 3, 1_000_000
	const withoutSlot = 32 << 20 / size
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.jobs (task, payload) select 't', to_jsonb(repeat('x', $1)) from generate_series(1, $2)`,
		size, withoutSlot+slots+2)

	var waiting atomic.Int32
	open := make(chan struct{})
	answer := sync.OnceFunc(func() { close(open) })
	defer answer()
	w := r.Worker(&rebase.WorkerOptions{Concurrency: slots, PollInterval: harness.NoPolls})
	w.Register("t", func(_ context.Context, job *rebase.Job) error {
		bridge.LeaveSlot(job)
		waiting.Add(1)
		<-open
		return nil
	}, nil)
	bridge.LeavesSlots(w, "t", time.Millisecond, 0)
	r.Start(w)
	r.UntilWithoutHeartbeats(func() bool { return waiting.Load() >= withoutSlot+slots }, "the handlers wait")

	d := bridge.CurrentRun(w).Dispatcher
	d.Lock()
	inSlots := d.RunningLocked()
	d.Unlock()
	require.Equal(t, slots, inSlots)
	require.Len(t, d.RunningByTask()["t"], slots, "a shutdown warns only of the handlers in slots")
	require.EqualValues(t, withoutSlot+slots, waiting.Load())

	answer()
	r.UntilWithoutHeartbeats(func() bool { return r.Count(`status <> 'succeeded' or attempts <> 1`) == 0 }, "all have succeeded")
}
